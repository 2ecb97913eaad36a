//go:build linux && cgo

package cuda

// #cgo LDFLAGS: -ldl
// #include "driver.h"
import "C"

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
	"unsafe"

	"idlemesh/gpu/internal/simt"
	"idlemesh/gpu/kernel"
)

const (
	// idleTimeout is how long the CUDA context is kept for the next run after the last buffer is freed.
	idleTimeout = 10 * time.Second
	// maxLaunch is the time after which a launch counts as hung. A launch normally takes a fraction of a second.
	maxLaunch = time.Minute
	// minCapability is the lowest compute capability that the kernels support (7.0).
	minCapability = 70
)

// A Backend drives one NVIDIA GPU. It creates a CUDA context on the first Alloc, and destroys the context once no
// buffer has existed for idleTimeout.
type Backend struct {
	gpu         C.gpu
	model       string
	description string // description returned by Hardware
	vram        uint64
	onLost      func(error)

	kernels map[string]string // PTX module of each kernel, keyed by name

	running sync.Mutex // held for the duration of a launch
	plan    simt.Plan

	mu           sync.Mutex // guards all other use of the GPU
	hasContext   bool
	functions    map[string]uint64 // handles of the kernels compiled so far
	idle         *time.Timer
	bufs         []buffer // indexed by handle; index 0 is unused
	free         []kernel.Buffer
	liveBuffers  int                 // number of live buffers
	pool         map[uint64][]uint64 // addresses of freed, zeroed allocations, keyed by size
	pooledBytes  uint64              // total bytes in pool
	scratch      buffer
	cuBLAS       []string // library names to try
	cuBLASProbed bool     // whether loading cuBLAS has been attempted
}

// A buffer is a device address and a size. The zero value means no buffer.
type buffer struct{ addr, size uint64 }

// Open opens the GPU with the given index, in NVML's order. It does not create a CUDA context yet.
func Open(number int) (*Backend, error) {
	return open("libcuda.so.1", number, "libcublas.so.13", "libcublas.so.12")
}

func open(library string, number int, cuBLAS ...string) (*Backend, error) {
	b := &Backend{bufs: make([]buffer, 1), pool: map[uint64][]uint64{}, cuBLAS: cuBLAS}
	b.plan = simt.Plan{GroupSize: simt.LargeGroup, Function: b.compile}
	path := C.CString(library)
	defer C.free(unsafe.Pointer(path))
	if why := C.open_library(&b.gpu.f, path); why != nil {
		return nil, fmt.Errorf("%w: %s", ErrNoGPU, C.GoString(why))
	}
	var name [256]C.char
	var memory C.size_t
	var version [3]C.int
	if r := C.describe(&b.gpu.f, C.int(number), &b.gpu.device, &name[0], &memory, &version[0]); r != 0 {
		return nil, fmt.Errorf("%w: device %d: %s", ErrNoGPU, number, b.errorString(r))
	}
	b.model, b.vram = C.GoString(&name[0]), simt.UsableMemory(uint64(memory))
	b.description = fmt.Sprintf("%s, compute capability %d.%d, driver for CUDA %d.%d",
		b.model, version[1], version[2], version[0]/1000, version[0]%1000/10)
	if version[1]*10+version[2] < minCapability {
		return nil, fmt.Errorf("%w: %s; the kernels require compute capability %d.%d",
			ErrOld, b.description, minCapability/10, minCapability%10)
	}
	return b, nil
}

// Info describes the GPU.
func (b *Backend) Info() kernel.Info {
	return kernel.Info{Model: b.model, Backend: "cuda", VRAM: b.vram, Speed: 1}
}

// Hardware returns a description of the GPU model and driver. Benchmark results are labelled with this text.
func (b *Backend) Hardware() string { return b.description }

// MaxLaunch is how long a launch may take before it counts as hung.
func (b *Backend) MaxLaunch() time.Duration { return maxLaunch }

// OnLost registers f to be called when any driver call fails in a way that leaves the CUDA context unusable for this
// process. Call OnLost before the first Alloc.
func (b *Backend) OnLost(f func(error)) { b.onLost = f }

// outOfMemory is CUDA_ERROR_OUT_OF_MEMORY, the only driver error that is treated as recoverable.
const outOfMemory = 2

// check converts a driver result to an error. It calls the OnLost callback for any error other than out of memory.
func (b *Backend) check(what string, r C.result) error {
	switch r {
	case 0:
		return nil
	case outOfMemory:
		return fmt.Errorf("%s: %w", what, ErrMemory)
	}
	err := fmt.Errorf("%s: %w: %s", what, ErrLost, b.errorString(r))
	if b.onLost != nil {
		b.onLost(err)
	}
	return err
}

func (b *Backend) errorString(r C.result) string {
	var s *C.char
	if C.explain(&b.gpu.f, r, &s) != 0 {
		return fmt.Sprintf("error %d", r)
	}
	return fmt.Sprintf("%s (error %d)", C.GoString(s), r)
}

// createContextLocked creates the CUDA context if it does not exist yet.
func (b *Backend) createContextLocked() error {
	if b.hasContext {
		return nil
	}
	err := b.check("begin", C.begin(&b.gpu))
	if err == nil && b.kernels == nil {
		b.kernels, err = modules()
	}
	if err != nil {
		C.end(&b.gpu)
		return err
	}
	b.hasContext, b.functions = true, map[string]uint64{}
	return nil
}

// compile has the driver JIT-compile the named kernel and caches the result.
func (b *Backend) compile(name string) (uint64, error) {
	if f, ok := b.functions[name]; ok {
		return f, nil
	}
	f, err := b.load(name, b.kernels[name])
	// Future drivers may drop support for the sm_70 target, so retry with sm_75.
	if err != nil && !errors.Is(err, ErrMemory) {
		f, err = b.load(name, strings.NewReplacer(".version 6.0", ".version 6.3", ".target sm_70",
			".target sm_75").Replace(b.kernels[name]))
	}
	if err == nil {
		b.functions[name] = f
	}
	return f, err
}

func (b *Backend) load(name, text string) (uint64, error) {
	var log [8 << 10]C.char
	var f C.uint64_t
	n, s := C.CString(name), C.CString(text)
	defer C.free(unsafe.Pointer(n))
	defer C.free(unsafe.Pointer(s))
	switch r := C.load(&b.gpu, s, n, &f, &log[0], C.size_t(len(log))); r {
	case 0:
		return uint64(f), nil
	case outOfMemory:
		return 0, fmt.Errorf("compile kernel %s: %w", name, ErrMemory)
	default:
		return 0, fmt.Errorf("compile kernel %s: %s: %s", name, b.errorString(r), C.GoString(&log[0]))
	}
}

// Close releases all of this process's resources on the GPU.
func (b *Backend) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for h := range b.bufs {
		b.freeLocked(kernel.Buffer(h))
	}
	b.destroyContextLocked()
	return nil
}

// destroyContextLocked frees pooled and scratch memory and destroys the CUDA context, if there is one.
func (b *Backend) destroyContextLocked() {
	if b.idle != nil {
		b.idle.Stop()
	}
	if !b.hasContext {
		return
	}
	b.trimLocked()
	b.releaseLocked(&b.scratch)
	C.end(&b.gpu)
	b.hasContext, b.plan.CuBLAS, b.cuBLASProbed = false, false, false
}

// closeIfIdle destroys the CUDA context if no buffers are allocated.
func (b *Backend) closeIfIdle() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.liveBuffers == 0 {
		b.destroyContextLocked()
	}
}
