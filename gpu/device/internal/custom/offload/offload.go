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
	// Launch runs a command, and waits for it. It returns the device time.
	Launch(c *kernel.Command, uniforms []uint64) (time.Duration, error)
	Release()
}

// A Runner runs the Custom commands of one backend. All exported fields are required.
type Runner struct {
	Memory  Memory
	Compile func(*ir.Program) (Compiled, error)
	// Enqueue queues commands other than Custom.
	Enqueue func([]kernel.Command) (Wait, error)

	mu    sync.Mutex
	cache operand.Cache[entry]
}

type entry struct {
	Compiled
	program *ir.Program
}

func isCustom(c kernel.Command) bool { return c.Op == kernel.Custom }

// Run queues any commands, and returns the function that waits for them. If one of them is a Custom, Run itself waits
// for them all, because it can read a Custom's kernel only once the earlier commands have finished.
func (r *Runner) Run(cmds []kernel.Command) (Wait, error) {
	if !slices.ContainsFunc(cmds, isCustom) {
		return r.Enqueue(cmds)
	}
	var total time.Duration
	for len(cmds) > 0 {
		n := slices.IndexFunc(cmds, isCustom)
		if n < 0 {
			n = len(cmds)
		}
		took, err := r.runLeading(cmds, n)
		if err != nil {
			return nil, err
		}
		total, cmds = total+took, cmds[max(n, 1):]
	}
	return func() (time.Duration, error) { return total, nil }, nil
}

// runLeading runs the first n commands, or the first if n is zero, and waits for them.
func (r *Runner) runLeading(cmds []kernel.Command, n int) (time.Duration, error) {
	if n == 0 {
		return r.runCustom(&cmds[0])
	}
	wait, err := r.Enqueue(cmds[:n])
	if err != nil {
		return 0, err
	}
	return wait()
}

// runCustom runs one Custom command and waits for it. It reads the kernel's code from the device, compiles it unless it
// is cached, launches it, and spot-checks the result.
func (r *Runner) runCustom(c *kernel.Command) (time.Duration, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	contents := make([]byte, operand.Size(c))
	if err := r.Memory.Read(c.B.Buffer, c.B.Offset, contents); err != nil {
		return 0, err
	}
	code, uniforms := operand.Split(c, contents)
	r.cache.Release = entry.Release
	r.cache.Compile = func(p *ir.Program) (entry, error) {
		compiled, err := r.Compile(p)
		return entry{compiled, p}, err
	}
	k, valid, err := r.cache.Get(code, uniforms)
	if err != nil {
		return 0, err
	}
	if !valid {
		return 0, r.reportInvalid(c)
	}
	took, err := k.Launch(c, uniforms)
	if err != nil {
		return 0, err
	}
	return took, r.spotCheck(c, k.program, uniforms)
}

// reportInvalid tells the guest that a command's code is no valid kernel. The command's report is in its operand C.
func (r *Runner) reportInvalid(c *kernel.Command) error {
	var report [kernel.ReportSize]byte
	if err := r.Memory.Read(c.C.Buffer, c.C.Offset, report[:]); err != nil {
		return err
	}
	operand.MergeReport(report[:], operand.InvalidReport(c))
	return r.Memory.Write(c.C.Buffer, c.C.Offset, report[:])
}

// Clear releases the compiled kernels.
func (r *Runner) Clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cache.Clear()
}
