// Package cuda runs kernels on NVIDIA GPUs using only the CUDA driver API. The driver is loaded at run time, so
// building needs no CUDA toolkit and the same binary runs without a GPU, where Open returns an error.
//
// The kernels of package simt are embedded as PTX, which the driver JIT-compiles. Like cpu.Backend, a Backend trusts
// its caller to validate commands. It is safe for concurrent use, but launches that share buffers must not overlap.
package cuda

import (
	_ "embed"
	"errors"
	"fmt"

	"idlemesh/gpu/device/internal/ptx"
)

// The kernels are compiled to PTX for the oldest supported GPU, and the driver JIT-compiles that for newer ones.
// The order of clang's instructions varies between machines, so kernels.sum identifies the sources of the PTX.
//
//go:generate sh -c "clang-19 -x cl -cl-std=CL1.2 --target=nvptx64-nvidia-cuda -march=sm_70 -Xclang -target-feature -Xclang +ptx65 -O3 -Xclang -finclude-default-header -Xclang -mlink-builtin-bitcode -Xclang /usr/lib/clc/nvptx64--nvidiacl.bc -Wno-linker-warnings -cl-fp32-correctly-rounded-divide-sqrt -S -o kernels.ptx ../internal/simt/kernels/cuda.cl && gzip -9nf kernels.ptx"
//go:generate sh -c "(cd ../internal/simt/kernels && sha256sum *.cl) > kernels.sum"

//go:embed kernels.ptx.gz
var compressedPTX []byte

var (
	// ErrNoGPU is returned by Open if there is no driver or no GPU with the given index.
	ErrNoGPU = errors.New("no NVIDIA GPU")
	// ErrOld is returned by Open if the GPU's compute capability is too low for the kernels.
	// Other code matches its text, so the text must not change.
	ErrOld = errors.New("the card is too old")
	// ErrMemory is returned when the GPU is out of memory.
	ErrMemory = errors.New("out of device memory")
	// ErrStopped is returned by Launch if its stop channel is closed.
	ErrStopped = errors.New("launch stopped")
	// ErrLost is returned after a driver error that makes the GPU unusable for this process.
	// Guests can read its text and transcripts record it, so the text must not change.
	ErrLost = errors.New("the card is lost")
)

// compile has the driver JIT-compile the named kernel and caches the result. The caller holds b.mu.
func (b *Backend) compile(name string) (uint64, error) {
	if f, ok := b.functions[name]; ok {
		return f, nil
	}
	m, err := b.loadLocked(name, b.kernels[name], optimized)
	if err == nil {
		b.functions[name] = m.function
	}
	return m.function, err
}

// loadLocked has the driver JIT-compile a module with one kernel.
func (b *Backend) loadLocked(name, text string, level optimization) (loadedModule, error) {
	defer b.compiler.Begin()()
	m, err := b.load(name, text, level)
	if errors.Is(err, ErrMemory) && b.reclaimLocked() {
		m, err = b.load(name, text, level)
	}
	// Future drivers may drop support for the sm_70 target, so retry with sm_75.
	if err != nil && !errors.Is(err, ErrMemory) {
		m, err = b.load(name, ptx.ForTuring(text), level)
	}
	return m, err
}

func (b *Backend) load(name, text string, level optimization) (loadedModule, error) {
	switch m, log, r := b.gpu.loadModule(text, name, level); r {
	case success:
		return m, nil
	case outOfMemory:
		return m, fmt.Errorf("compile kernel %s: %w", name, ErrMemory)
	default:
		return m, fmt.Errorf("compile kernel %s: %s: %s", name, b.gpu.errorString(r), log)
	}
}
