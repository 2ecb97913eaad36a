// Package offload runs own kernels through a GPU driver's compiler, for the CUDA and OpenCL backends.
//
// An own kernel is a function that a module brings; see package ir. This package does not trust the compiler: after
// each command it repeats a few items in the interpreter. A Runner is safe for concurrent use.
package offload

import (
	"errors"
	"slices"
	"sync"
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
	// Launch runs the call that some commands encode, and waits for it. It returns the device time.
	Launch(c *operand.Call, cmds []kernel.Command) (time.Duration, error)
	Release()
}

// A Runner runs the own kernels of one backend. All exported fields are required.
type Runner struct {
	Memory  Memory
	Compile func(*ir.Program) (Compiled, error)
	// Enqueue queues the commands of the built-in kernels.
	Enqueue func([]kernel.Command) (Wait, error)

	mu    sync.Mutex
	cache operand.Cache[entry]
}

type entry struct {
	Compiled
	program *ir.Program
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

func (r *Runner) read(from operand.Range) ([]byte, error) {
	contents := make([]byte, from.Size)
	return contents, r.Memory.Read(from.Buffer, from.Offset, contents)
}

// runOwn runs one call and waits for it. It reads the kernel's code from the device, compiles it unless it is cached,
// launches it, and spot-checks the result.
func (r *Runner) runOwn(cmds []kernel.Command) (took time.Duration, err error) {
	if cmds[0].Op == kernel.Charge {
		return 0, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	var c operand.Call
	c.Decode(cmds)
	report, err := r.read(c.Report)
	if err != nil || operand.Report(report).Cancels() {
		return 0, err
	}
	k, valid, err := r.compiled(&c)
	if err != nil {
		return 0, err
	}
	if !valid {
		return 0, r.finish(&c, report, c.InvalidReport())
	}
	spots, err := r.chooseSpots(&c, k.program)
	if err != nil {
		return 0, err
	}
	if took, err = k.Launch(&c, cmds); err != nil {
		return 0, err
	}
	if report, err = r.read(c.Report); err != nil {
		return 0, err
	}
	if err := r.checkSpots(&c, spots, report); err != nil {
		return 0, err
	}
	return took, r.finish(&c, report, ir.Report{})
}

func (r *Runner) compiled(c *operand.Call) (k entry, valid bool, err error) {
	contents, err := r.read(c.Code)
	if err != nil {
		return k, false, err
	}
	r.cache.Release = entry.Release
	r.cache.Compile = func(p *ir.Program) (entry, error) {
		compiled, err := r.Compile(p)
		return entry{compiled, p}, err
	}
	return r.cache.Get(c.TakeArguments(contents), c)
}

// finish completes a call's report with the items that the device has not put there.
func (r *Runner) finish(c *operand.Call, report operand.Report, items ir.Report) error {
	report.Finish(items)
	return r.Memory.Write(c.Report.Buffer, c.Report.Offset, report)
}

// Clear releases the compiled kernels.
func (r *Runner) Clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cache.Clear()
}
