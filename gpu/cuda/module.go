// Package cuda runs kernels on NVIDIA GPUs using only the CUDA driver API. The driver is loaded at run time, so
// building needs no CUDA toolkit and the same binary runs without a GPU, where Open returns an error.
//
// The kernels of package simt are embedded as PTX, which the driver JIT-compiles. Like cpu.Backend, a Backend trusts
// its caller to validate commands. It is safe for concurrent use, but launches that share buffers must not overlap.
package cuda

import (
	"bytes"
	"compress/gzip"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
)

// The kernels are compiled to PTX for the oldest supported GPU, and the driver JIT-compiles that for newer ones.
// The order of clang's instructions varies between machines, so kernels.sum identifies the sources of the PTX.
//
//go:generate sh -c "clang-19 -x cl -cl-std=CL1.2 --target=nvptx64-nvidia-cuda -march=sm_70 -Xclang -target-feature -Xclang +ptx65 -O3 -Xclang -finclude-default-header -Xclang -mlink-builtin-bitcode -Xclang /usr/lib/clc/nvptx64--nvidiacl.bc -Wno-linker-warnings -cl-fp32-correctly-rounded-divide-sqrt -S -o kernels.ptx ../internal/simt/kernels/fast.cl && gzip -9nf kernels.ptx"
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

// ptxEntry matches one kernel in the PTX and captures its name.
var ptxEntry = regexp.MustCompile(`(?ms)^\.visible \.entry (\w+)\(.*?^}$`)

// modules splits the embedded PTX into one module per kernel, keyed by name. JIT compilation is slow and a job uses
// few kernels, so each is compiled on demand.
func modules() (map[string]string, error) {
	r, err := gzip.NewReader(bytes.NewReader(compressedPTX))
	if err != nil {
		return nil, fmt.Errorf("kernels: %w", err)
	}
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, fmt.Errorf("kernels: %w", err)
	}
	all := map[string]string{}
	head, _, _ := strings.Cut(string(text), "\t// .globl")
	for _, m := range ptxEntry.FindAllSubmatch(text, -1) {
		module := head + string(m[0])
		if strings.Contains(module, "mma.sync") {
			module = forTuring(module)
		}
		// These kernels depend on having many loads in flight. The assembler would give that up to save registers,
		// unless it knows that two work-groups per SM are enough.
		if bytes.HasPrefix(m[1], []byte("gemv")) || bytes.HasPrefix(m[1], []byte("mma_batch")) {
			module = strings.Replace(module, "\n{\n", "\n.reqntid 256, 1, 1\n.minnctapersm 2\n{\n", 1)
		}
		all[string(m[1])] = module
	}
	return all, nil
}

// forTuring raises a module's target to compute capability 7.5, the first with integer tensor cores.
func forTuring(module string) string {
	return strings.Replace(module, ".target sm_70", ".target sm_75", 1)
}

// compile has the driver JIT-compile the named kernel and caches the result. The caller holds b.mu.
func (b *Backend) compile(name string) (uint64, error) {
	if f, ok := b.functions[name]; ok {
		return f, nil
	}
	f, err := b.load(name, b.kernels[name])
	if errors.Is(err, ErrMemory) && b.reclaimLocked() {
		f, err = b.load(name, b.kernels[name])
	}
	// Future drivers may drop support for the sm_70 target, so retry with sm_75.
	if err != nil && !errors.Is(err, ErrMemory) {
		f, err = b.load(name, forTuring(b.kernels[name]))
	}
	if err == nil {
		b.functions[name] = f
	}
	return f, err
}

func (b *Backend) load(name, ptx string) (uint64, error) {
	switch f, log, r := b.gpu.loadFunction(ptx, name); r {
	case success:
		return f, nil
	case outOfMemory:
		return 0, fmt.Errorf("compile kernel %s: %w", name, ErrMemory)
	default:
		return 0, fmt.Errorf("compile kernel %s: %s: %s", name, b.gpu.errorString(r), log)
	}
}
