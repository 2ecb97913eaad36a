// Package native runs own kernels on the CPU. It compiles them to machine code on x86-64 with AVX2 and on arm64, and
// interprets them elsewhere. On x86-64, items that take the same jumps share vector instructions.
//
// A Kernel is safe for concurrent use, and each thread takes a Runner of its own.
//
// # Terms
//
// An own kernel is a function that a Wasm module brings. An item is one run of it, like a GPU thread, and writes its
// results to its row. Package ir defines these, and also windows (the address ranges that an item may use), faults and
// fuel.
//
// A frame is the memory in which the machine code keeps its arguments, its stack and its spilled registers.
//
// Items run in lockstep if each has one lane of the same vector registers. That code gives up when they disagree on a
// jump, and the items then run one after the other.
package native

import (
	"runtime"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A Runner runs batches of one kernel's items. It is not safe for concurrent use. Go cannot preempt machine code, so a
// batch should be short.
type Runner interface{ Run(ir.Batch) }

// Lanes is the number of items that can run in lockstep. A batch is fastest if it has a multiple of them.
const Lanes = 4

// A Kernel is a program that is ready to run.
type Kernel struct {
	Program          *ir.Program
	single, lockstep function
}

// A function is machine code. It is zero if there is none.
type function struct {
	code  []byte // executable
	frame []byte // the initial contents of its frame
}

// Compile prepares a program for this CPU. It falls back to the interpreter if the system refuses executable memory.
func Compile(p *ir.Program) *Kernel {
	k := &Kernel{Program: p}
	if canExecute() {
		k.single = k.load(generate(p))
		if !p.KeepsRows {
			k.lockstep = k.load(generateLockstep(p))
		}
	}
	return k
}

// load makes code executable for as long as k exists.
func (k *Kernel) load(code, frame []byte) function {
	if code == nil {
		return function{}
	}
	executable, err := mapExecutable(code)
	if err != nil {
		return function{}
	}
	runtime.AddCleanup(k, unmapExecutable, executable)
	return function{executable, frame}
}

// NewRunner returns a runner of k.
func (k *Kernel) NewRunner() Runner {
	if k.single.code == nil {
		return ir.NewInterpreter(k.Program)
	}
	return &compiledRunner{kernel: k, single: k.single.instantiate(), lockstep: k.lockstep.instantiate()}
}
