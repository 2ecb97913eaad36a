package cuda

import (
	"fmt"
	"sync"
	"time"

	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/device/internal/ptx"
	"idlemesh/gpu/device/internal/simt"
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
	gpu         device
	model       string
	uuid        string
	total       uint64 // bytes of memory, including the part that is not for sale
	description string // description returned by Hardware
	vram        uint64
	capability  int // 10 × major + minor
	exclusive   bool
	onLost      func(error)

	kernels map[string]string // PTX module of each kernel, keyed by name

	// The running mutex is held for the duration of a launch. It is taken before mu.
	running sync.Mutex
	plan    simt.Plan
	tuner   simt.Tuner

	own      offload.Runner // It takes running and mu itself.
	compiler offload.CompilerUse

	mu          sync.Mutex // guards every use of the stream, the staging buffer and the graphs
	hasContext  bool
	contexts    uint64            // the number of contexts so far
	functions   map[string]uint64 // handles of the kernels compiled so far
	idle        *time.Timer
	bufs        []buffer // indexed by handle; index 0 is unused
	free        []kernel.Buffer
	liveBuffers int                 // number of live buffers
	pool        map[uint64][]uint64 // addresses of freed, zeroed allocations, keyed by size
	pooledBytes uint64              // total bytes in pool
	scratch     buffer
	local       localMemory
	cuBLASNames []string // libraries to try
}

// A buffer is a device address and a size. The zero value means no buffer.
type buffer struct{ addr, size uint64 }

// Open opens the GPU with the given index, in PCI bus order. It does not create a CUDA context yet.
func Open(number int) (*Backend, error) {
	driver, cuBLAS := libraryNames()
	return open(driver, number, cuBLAS...)
}

func open(library string, number int, cuBLAS ...string) (*Backend, error) {
	b := &Backend{bufs: make([]buffer, 1), pool: map[uint64][]uint64{}, cuBLASNames: cuBLAS}
	b.plan = simt.Plan{GroupSize: simt.LargeGroup, Function: b.compile, FlatMemory: true}
	b.tuner = simt.Tuner{Plan: &b.plan, Device: trialDevice{b}, Prepare: b.prepareFastPath}
	b.own = offload.Runner{Memory: b, Compile: b.compileOwn, Compiler: &b.compiler, Enqueue: b.enqueueTable}
	d, err := loadDriver(library)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoGPU, err)
	}
	p, r := d.describe(number)
	if r != success {
		return nil, fmt.Errorf("%w: device %d: %s", ErrNoGPU, number, d.errorString(r))
	}
	b.gpu = device{driver: d, handle: p.handle, oversubscribes: usesWDDM(p)}
	b.own.HasWatchdog = p.hasWatchdog != 0
	b.local.threads = uint64(p.multiprocessors) * uint64(p.threadsPerMultiprocessor)
	d.graphs.maxBuilt = maxBuiltNodes(p.driverVersion)
	b.model, b.vram = p.name, simt.UsableMemory(p.memory)
	b.local.spare.Store(b.vram)
	b.uuid, b.total, b.exclusive = p.uuid, p.memory, p.computeMode == computeModeExclusiveProcess
	b.description = fmt.Sprintf("%s, compute capability %d.%d, driver for CUDA %d.%d",
		b.model, p.major, p.minor, p.driverVersion/1000, p.driverVersion%1000/10)
	b.capability = int(p.major*10 + p.minor)
	if b.capability < minCapability {
		return nil, fmt.Errorf("%w: %s; the kernels require compute capability %d.%d",
			ErrOld, b.description, minCapability/10, minCapability%10)
	}
	b.tuner.Earlier = b.loadChoices()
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

// LastCompiled returns the latest time at which the driver was compiling a kernel. It does not wait for a launch.
func (b *Backend) LastCompiled() time.Time { return b.compiler.Last() }

// OnLost registers f to be called when any driver call fails in a way that leaves the CUDA context unusable for this
// process. Call OnLost before the first Alloc.
func (b *Backend) OnLost(f func(error)) { b.onLost = f }

// check converts a driver result to an error. It calls the OnLost callback for any error other than out of memory.
func (b *Backend) check(what string, r result) error {
	switch r {
	case success:
		return nil
	case outOfMemory:
		return fmt.Errorf("%s: %w", what, ErrMemory)
	}
	err := fmt.Errorf("%s: %w: %s", what, ErrLost, b.gpu.errorString(r))
	if b.onLost != nil {
		b.onLost(err)
	}
	return err
}

// createContextLocked creates the CUDA context if it does not exist yet.
func (b *Backend) createContextLocked() error {
	if b.hasContext {
		return nil
	}
	what, r := "begin", b.gpu.begin()
	if r == deviceUnavailable && b.exclusive {
		what = "the GPU is in exclusive-process mode, and another process is using it"
	}
	err := b.check(what, r)
	if err == nil && b.kernels == nil {
		b.kernels, err = ptx.Modules(compressedPTX, b.capability)
	}
	if err != nil {
		b.gpu.end()
		return err
	}
	b.hasContext, b.functions = true, map[string]uint64{}
	b.contexts++
	return nil
}

// Close releases all of this process's resources on the GPU.
func (b *Backend) Close() error {
	b.own.Clear()
	b.running.Lock()
	defer b.running.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	for h := range b.bufs {
		b.freeLocked(kernel.Buffer(h))
	}
	b.destroyContextLocked()
	return nil
}

// destroyContextLocked frees pooled and scratch memory and destroys the CUDA context, if there is one. The caller
// also holds b.running.
func (b *Backend) destroyContextLocked() {
	if b.idle != nil {
		b.idle.Stop()
	}
	if !b.hasContext {
		return
	}
	b.gpu.sync() // Transfers may still use the staging buffer. An error changes nothing about what follows.
	b.trimLocked()
	b.releaseLocked(&b.scratch)
	b.gpu.end()
	b.hasContext = false
	b.local.reserved.Store(0)
}

// closeIfIdle destroys the CUDA context if no buffers are allocated and all launches have been waited for.
func (b *Backend) closeIfIdle() {
	b.running.Lock()
	defer b.running.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.gpu.spans.Lock()
	inFlight := b.gpu.spans.taken
	b.gpu.spans.Unlock()
	if b.liveBuffers == 0 && inFlight == 0 {
		b.destroyContextLocked()
	}
}
