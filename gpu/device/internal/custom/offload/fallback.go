package offload

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/kernel"
)

// A kernel that the driver cannot compile, or has compiled wrongly, takes the next level. No other kernel is affected.
type level int

const (
	optimized level = iota
	unoptimized
	onHost
)

const (
	// maxWatchedFuel is the highest limit of an item on a device with a watchdog. At a dependent load from memory for
	// every twelve units, that is under half of the two seconds after which Windows resets a GPU.
	maxWatchedFuel = 1 << 24
	// The CPU repeats whole calls of a new kernel until it has spent trialFuel, which takes about as long as compiling.
	// A call costs the limits of its items, a unit for each byte, and trialOverhead.
	trialFuel     = 1 << 28
	trialOverhead = 1 << 21
	maxTrialBytes = 64 << 20
)

// A Miscompilation is a failure of one kernel after which the run cannot go on, usually because its earlier results may
// be wrong too. It wraps ErrCompiler.
type Miscompilation struct {
	// Blame names the kernel and how it was compiled. A later Runner avoids that if UseFallbacks gets the name.
	Blame string
	Why   string
}

func (m *Miscompilation) Error() string { return fmt.Sprintf("%v: %s", ErrCompiler, m.Why) }

func (m *Miscompilation) Unwrap() error { return ErrCompiler }

// UseFallbacks lets the runner work around its driver, by compiling a kernel without optimization, and by running it
// on the host that newHost returns. Without this call it hides nothing, as a test of the compiler needs. The list has
// the Blame of earlier miscompilations. Call UseFallbacks before Run.
func (r *Runner) UseFallbacks(newHost func() Host, blamed []string) {
	r.newHost, r.blamed = newHost, map[string]bool{}
	for _, name := range blamed {
		r.blamed[name] = true
	}
}

func (r *Runner) hasFallbacks() bool { return r.newHost != nil }

// An entry is a kernel in the cache.
type entry struct {
	program  *ir.Program
	digest   [sha256.Size]byte // of its module
	level    level
	compiled Compiled // nil until the kernel is needed on the device

	spent     uint64 // of trialFuel
	isSampled bool   // Some of its results were checked only by samples.
}

func (k *entry) blame() string { return fmt.Sprintf("%.16x_%d", k.digest, k.level) }

func (k *entry) release() {
	if k.compiled != nil {
		k.compiled.Release()
	}
	k.compiled = nil
}

// demote blames a kernel at its level, which also covers its compilations for other arguments that are yet to come.
func (r *Runner) demote(k *entry) {
	r.blamed[k.blame()] = true
	k.release()
	k.level, k.spent = k.level+1, 0
}

// compile gives a kernel its code for the device, at the first level that is not blamed, unless that is the host's.
func (r *Runner) compile(k *entry) (err error) {
	for k.compiled == nil && k.level < onHost && err == nil {
		if r.blamed[k.blame()] {
			k.level++
		} else {
			k.compiled, err = r.Compile(k.program, k.level == optimized)
		}
	}
	return err
}

// runKernel runs a valid call at the first level that works.
func (r *Runner) runKernel(k *entry, c *operand.Call, cmds []kernel.Command) (took time.Duration, err error) {
	for {
		if err = r.compile(k); err == nil {
			took, err = r.runCompiled(k, c, cmds)
		}
		_, isWrong := errors.AsType[*Miscompilation](err)
		if !errors.Is(err, ErrCompiler) || isWrong || !r.hasFallbacks() {
			return took, err
		}
		r.demote(k)
	}
}

func (r *Runner) runCompiled(k *entry, c *operand.Call, cmds []kernel.Command) (time.Duration, error) {
	if !r.hasFallbacks() {
		return r.runSampled(k, c, cmds)
	}
	size := bytesOf(c)
	fitsHost := size <= MaxHostBytes
	mayOutlastWatchdog := r.HasWatchdog && c.Uniforms[ir.FuelLimit] > maxWatchedFuel
	cost := uint64(c.Items)*itemCost(c) + size + trialOverhead
	switch {
	case k.level == onHost && !fitsHost:
		return 0, &Miscompilation{k.blame(), "its operands exceed the 1 GiB with which the CPU can take over"}
	case k.level == onHost, fitsHost && (mayOutlastWatchdog || !k.compiled.Fits()):
		return r.runOnHost(c, cmds)
	case size <= maxTrialBytes && k.spent+cost <= trialFuel:
		k.spent += cost
		return r.runTrial(k, c, cmds)
	}
	return r.runSampled(k, c, cmds)
}

// runTrial runs a call on the device and on the host, and compares all results. As long as every call of the kernel has
// been such a trial, no wrong result has escaped, and the run can go on with the host's.
func (r *Runner) runTrial(k *entry, c *operand.Call, cmds []kernel.Command) (took time.Duration, err error) {
	m, err := r.newMirror(c, cmds)
	defer m.release()
	if err != nil {
		return 0, err
	}
	if took, _, err = r.launch(k, c, cmds); err != nil {
		return 0, err
	}
	if err := m.run(); err != nil {
		return 0, err
	}
	difference, err := m.difference()
	switch {
	case err != nil || difference == "":
		return took, err
	case k.isSampled:
		return 0, &Miscompilation{k.blame(), difference}
	}
	r.demote(k)
	r.hostCalls.Add(1)
	return took, m.copyBack()
}
