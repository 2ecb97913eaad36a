// Package offload runs own kernels through a GPU driver's compiler, for the CUDA and OpenCL backends.
//
// An own kernel is a function that a module brings; see package ir. This package does not trust the compiler. The CPU
// repeats a kernel's first calls in full, and some items of every later call. A kernel that differs is compiled again
// without optimization, and runs on the CPU if that does not help. A Runner is safe for concurrent use.
package offload

import (
	"crypto/sha256"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/kernel"
)

var (
	// ErrCompiler is wrapped by the error of a kernel that the driver cannot compile, or has compiled wrongly.
	ErrCompiler = errors.New("the driver's compiler has failed on an own kernel")
	// ErrUnsupported is wrapped by the error of a device that lacks something that own kernels need.
	ErrUnsupported = errors.New("the device cannot run own kernels")
)

// Memory gives access to a backend's buffers, after all its earlier work.
type Memory interface {
	Read(b kernel.Buffer, off uint64, p []byte) error
	Write(b kernel.Buffer, off uint64, p []byte) error
}

// A Wait blocks until some commands have finished, and returns their device time.
type Wait = func() (time.Duration, error)

// A Compiled is a kernel on a device.
type Compiled interface {
	// Launch runs the call that some commands encode, and waits for it. It returns the device time. After an
	// ErrCompiler, nothing has run.
	Launch(c *operand.Call, cmds []kernel.Command) (time.Duration, error)
	// Fits reports whether the memory that the driver would reserve for a launch is free, and promised to no one else.
	Fits() bool
	Release()
}

// A Runner runs the own kernels of one backend. Its exported interfaces, pointers and functions are required.
type Runner struct {
	Memory  Memory
	Compile func(p *ir.Program, optimize bool) (Compiled, error)
	// Compiler also records when the CPU runs a kernel for the device.
	Compiler *CompilerUse
	// Enqueue queues the commands of the built-in kernels.
	Enqueue func([]kernel.Command) (Wait, error)
	// Optimizes says whether a kernel is first compiled with optimization.
	Optimizes bool
	// HasWatchdog says that the system may reset the device if a launch takes seconds.
	HasWatchdog bool

	hostCalls atomic.Uint64

	mu      sync.Mutex
	cache   operand.Cache[*entry]
	blamed  map[string]bool
	newHost func() Host
	host    Host // nil until it is needed
}

func isOwn(c kernel.Command) bool { return c.Op.IsOwn() }

// Run queues any commands, and returns the function that waits for them. If one of them serves an own kernel, Run
// itself waits for them all, because it can read that kernel only once the earlier commands have finished.
func (r *Runner) Run(cmds []kernel.Command) (Wait, error) {
	if !slices.ContainsFunc(cmds, isOwn) {
		return r.Enqueue(cmds)
	}
	var total time.Duration
	for len(cmds) > 0 {
		n, run := slices.IndexFunc(cmds, isOwn), r.runBuiltIn
		switch {
		case n == 0:
			n, run = kernel.CallLen(cmds), r.runOwn
		case n < 0:
			n = len(cmds)
		}
		took, err := run(cmds[:n])
		if err != nil {
			return nil, err
		}
		total, cmds = total+took, cmds[n:]
	}
	return func() (time.Duration, error) { return total, nil }, nil
}

func (r *Runner) runBuiltIn(cmds []kernel.Command) (time.Duration, error) {
	wait, err := r.Enqueue(cmds)
	if err != nil {
		return 0, err
	}
	return wait()
}

func read(m Memory, from operand.Range) ([]byte, error) {
	contents := make([]byte, from.Size)
	if from.Size == 0 { // An unused operand has no buffer.
		return contents, nil
	}
	return contents, m.Read(from.Buffer, from.Offset, contents)
}

// runOwn runs one call and waits for it. It reads the kernel's code from the device.
func (r *Runner) runOwn(cmds []kernel.Command) (time.Duration, error) {
	if cmds[0].Op == kernel.Charge {
		return 0, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	var c operand.Call
	c.Decode(cmds)
	report, err := read(r.Memory, c.Report)
	if err != nil || operand.Report(report).Cancels() {
		return 0, err
	}
	contents, err := read(r.Memory, c.Code)
	if err != nil {
		return 0, err
	}
	k, valid := r.cached(c.TakeArguments(contents), &c)
	if !valid {
		return 0, r.finish(&c, report, c.InvalidReport())
	}
	return r.runKernel(k, &c, cmds)
}

func (r *Runner) cached(code []byte, c *operand.Call) (k *entry, valid bool) {
	r.cache.Release = (*entry).release
	r.cache.Compile = func(p *ir.Program) (*entry, error) {
		k := &entry{program: p, digest: sha256.Sum256(code)}
		if !r.Optimizes {
			k.level = unoptimized
		}
		return k, nil
	}
	k, valid, _ = r.cache.Get(code, c) // Only Compile could fail.
	return k, valid
}

// launch runs a call on the device, and returns its completed report.
func (r *Runner) launch(k *entry, c *operand.Call, cmds []kernel.Command) (time.Duration, ir.Report, error) {
	took, err := k.compiled.Launch(c, cmds)
	if err != nil {
		return 0, ir.Report{}, err
	}
	report, err := read(r.Memory, c.Report)
	if err != nil {
		return 0, ir.Report{}, err
	}
	return took, operand.Report(report).Items(), r.finish(c, report, ir.Report{})
}

// finish completes a call's report with the items that the device has not put there.
func (r *Runner) finish(c *operand.Call, report operand.Report, items ir.Report) error {
	report.Finish(items)
	return r.Memory.Write(c.Report.Buffer, c.Report.Offset, report)
}

// Clear releases the compiled kernels and the host.
func (r *Runner) Clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cache.Clear()
	if r.host != nil {
		_ = r.host.Close() // It has no buffers left, and nothing to save.
		r.host = nil
	}
}
