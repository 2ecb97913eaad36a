// Package opencl runs kernels on any device with OpenCL 1.2, such as AMD's, Intel's and Apple's GPUs. The driver is
// loaded at run time, so building needs no SDK and the same binary runs without one, where Open returns an error.
//
// Like cpu.Backend, a Backend trusts its caller to validate commands. It is safe for concurrent use, but launches that
// share buffers must not overlap.
package opencl

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

// Guests can read the text of the last four errors and transcripts record it, so it must not change.
var (
	// ErrNoDevice is returned if there is no driver, or no device with the given index.
	ErrNoDevice = errors.New("no OpenCL device")
	// ErrUnsupported is returned by Open if the device lacks something that the kernels need.
	ErrUnsupported = errors.New("the device is not supported")
	// ErrTooLarge is returned for a command that needs more contiguous memory than the driver can give. The device
	// stays usable.
	ErrTooLarge = errors.New("a tensor is too large for this OpenCL driver")
	// ErrMemory is returned when the device is out of memory.
	ErrMemory = errors.New("out of device memory")
	// ErrStopped is returned by Launch if its stop channel is closed.
	ErrStopped = errors.New("launch stopped")
	// ErrLost is returned after a driver error that makes the device unusable for this process.
	ErrLost = errors.New("the device is lost")
)

// A Backend drives one OpenCL device.
type Backend struct {
	cl      *driver
	device  Device
	context uintptr
	queue   uintptr // in-order, so that a command sees the results of all earlier ones
	onLost  func(error)

	// The running mutex is held during a launch, because a kernel object holds its arguments and segments can move.
	running sync.Mutex
	program program
	plan    simt.Plan
	scratch buffer
	checker kernel.Checker
	spans   []kernel.Span    // result of largeSpans
	placed  []kernel.Command // result of place

	transfers transfers
	own       offload.Runner
	compiler  offload.CompilerUse

	mu      sync.Mutex
	buffers []buffer // indexed by handle; index 0 is unused
	free    []kernel.Buffer
}

// Open opens the device with the given index in Devices, and compiles the kernels for it.
func Open(index int) (*Backend, error) {
	cl, err := loadDriver(libraries()...)
	if err != nil {
		return nil, err
	}
	all, err := cl.devices()
	if err != nil {
		return nil, err
	}
	if index < 0 || index >= len(all) {
		return nil, fmt.Errorf("%w with index %d: the drivers report %d", ErrNoDevice, index, len(all))
	}
	return open(cl, all[index])
}

func open(cl *driver, d Device) (*Backend, error) {
	if d.Unsupported != "" {
		return nil, fmt.Errorf("%w: %s: %s", ErrUnsupported, d.Description, d.Unsupported)
	}
	b := &Backend{cl: cl, device: d, buffers: make([]buffer, 1)}
	// OpenCL does not say whether a GPU has a watchdog, and every system has one for some of its drivers.
	b.own = offload.Runner{
		Memory: b, Compile: b.compileOwn, Compiler: &b.compiler, Enqueue: b.enqueueTable, Optimizes: true,
		HasWatchdog: b.device.GPU,
	}
	if err := b.start(); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", d.Description, err), b.Close())
	}
	return b, nil
}

func (b *Backend) start() (err error) {
	var s status
	id, properties := b.device.id, [3]uintptr{contextPlatform, b.device.platform}
	b.context = create(b.cl.createContext, uintptr(unsafe.Pointer(&properties)), 1, uintptr(unsafe.Pointer(&id)), 0, 0,
		uintptr(unsafe.Pointer(&s)))
	if s != success {
		return fmt.Errorf("create a context: %w", s)
	}
	b.queue = create(b.cl.createCommandQueue, b.context, id, queueProfiling, uintptr(unsafe.Pointer(&s)))
	if s != success {
		return fmt.Errorf("create a command queue: %w", s)
	}
	if b.program, err = b.compile(); err != nil {
		return err
	}
	b.plan = simt.Plan{GroupSize: b.program.groupSize, Function: b.program.function}
	if !b.device.GPU {
		return b.precompile()
	}
	return nil
}

// Info describes the device. One that is not a GPU counts as simulated, so that it earns nothing in a real mesh.
func (b *Backend) Info() kernel.Info {
	return kernel.Info{Model: b.device.Name, Backend: "opencl", VRAM: b.device.VRAM, Speed: 1, Simulated: !b.device.GPU}
}

// Hardware returns a description of the device and its driver. Benchmark results are labelled with this text.
func (b *Backend) Hardware() string { return b.device.Description }

// MaxLaunch is how long a launch may take before it counts as hung.
func (b *Backend) MaxLaunch() time.Duration {
	if b.device.GPU {
		return time.Minute
	}
	return time.Hour
}

// OnLost registers f to be called when a driver call fails in a way that leaves the device unusable for this process.
// Call OnLost before the first Alloc.
func (b *Backend) OnLost(f func(error)) { b.onLost = f }

// check converts the status of a command to an error, and reports every failure but a lack of memory to OnLost.
func (b *Backend) check(what string, s status) error {
	switch s {
	case success:
		return nil
	case allocationFailure, outOfHostMemory:
		return fmt.Errorf("%s: %w", what, ErrMemory)
	}
	err := fmt.Errorf("%s: %w: %w", what, ErrLost, s)
	if b.onLost != nil {
		b.onLost(err)
	}
	return err
}

// finish waits for all commands. It returns the status with which the last was enqueued if that is an error.
func (b *Backend) finish(enqueued status) status {
	s := call(b.cl.finish, b.queue)
	if enqueued == success {
		return s
	}
	return enqueued
}

// Close zeroes and releases all of this process's resources on the device.
func (b *Backend) Close() error {
	b.own.Clear()
	b.running.Lock()
	defer b.running.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.queue != 0 {
		_ = b.Sync() // A failure reaches the OnLost callback.
	}
	for i := range b.buffers {
		b.release(&b.buffers[i])
	}
	b.release(&b.scratch)
	b.program.release(b.cl)
	if b.queue != 0 {
		call(b.cl.releaseCommandQueue, b.queue)
	}
	if b.context != 0 {
		call(b.cl.releaseContext, b.context)
	}
	b.queue, b.context = 0, 0
	return nil
}

// libraries returns the names under which this system may have the OpenCL loader.
func libraries() []string {
	switch runtime.GOOS {
	case "darwin":
		return []string{"/System/Library/Frameworks/OpenCL.framework/OpenCL"}
	case "windows":
		return []string{"OpenCL.dll"}
	}
	return []string{"libOpenCL.so.1", "libOpenCL.so"}
}
