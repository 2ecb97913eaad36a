// Package native runs own kernels on the CPU. It compiles them to machine code on x86-64 with AVX2 and on arm64, and
// interprets them elsewhere.
//
// A Kernel is safe for concurrent use, and each thread takes a Runner of its own.
package native

import (
	"encoding/binary"
	"runtime"
	"unsafe"

	"idlemesh/gpu/internal/custom/ir"
)

// A Runner runs batches of one kernel's items. It is not safe for concurrent use. Go cannot preempt machine code, so a
// batch should be short.
type Runner interface{ Run(ir.Batch) }

// A Kernel is a program that is ready to run.
type Kernel struct {
	Program *ir.Program
	code    []byte // executable; nil if the program is interpreted
	frame   []byte // the initial contents of a runner's frame
}

// Compile prepares a program for this CPU. It falls back to the interpreter if the system refuses executable memory.
func Compile(p *ir.Program) *Kernel {
	k := &Kernel{Program: p}
	if !canExecute() {
		return k
	}
	code, frame := generate(p)
	if executable, err := mapExecutable(code); err == nil {
		k.code, k.frame = executable, frame
		runtime.AddCleanup(k, unmapExecutable, executable)
	}
	return k
}

// IsCompiled reports whether k runs as machine code.
func (k *Kernel) IsCompiled() bool { return k.code != nil }

// NewRunner returns a runner of k.
func (k *Kernel) NewRunner() Runner {
	if !k.IsCompiled() {
		return ir.NewInterpreter(k.Program)
	}
	words := make([]uint64, len(k.frame)/8)
	for i := range words {
		words[i] = binary.LittleEndian.Uint64(k.frame[8*i:])
	}
	return &compiledRunner{k, words}
}

// The machine code keeps all its state in a frame, which starts with these words. The uniforms are followed by the
// stack window, and that by constants and spilled registers.
const (
	itemWord = iota
	itemsLeftWord
	rowWord
	inputsWord
	constantsWord
	cellsWord
	leastFuelWord // the least fuel that a finished item had left
	faultWord     // nonzero if the code has returned early, at the item in itemWord
	firstUniformWord
)

type compiledRunner struct {
	kernel *Kernel
	frame  []uint64
}

func addressOf[T any](s []T) uint64 { return uint64(uintptr(unsafe.Pointer(unsafe.SliceData(s)))) }

// Run implements Runner.
func (r *compiledRunner) Run(b ir.Batch) {
	// The frame holds plain addresses, so the memory must be on the heap, where it does not move.
	var pinner runtime.Pinner
	defer pinner.Unpin()
	pinner.Pin(unsafe.SliceData(b.Rows))
	pinner.Pin(unsafe.SliceData(b.Inputs))
	pinner.Pin(unsafe.SliceData(b.Cells))

	f, limit := r.frame, b.Uniforms[ir.FuelLimit]
	copy(f[firstUniformWord:], b.Uniforms[:ir.FirstArgument+len(r.kernel.Program.Arguments)])
	f[inputsWord], f[cellsWord] = addressOf(b.Inputs), addressOf(b.Cells)
	f[constantsWord], f[leastFuelWord] = addressOf(r.kernel.Program.Constants), limit
	for done := uint64(0); done < uint64(b.Items); {
		f[itemWord], f[itemsLeftWord], f[faultWord] = uint64(b.First)+done, uint64(b.Items)-done, 0
		f[rowWord] = addressOf(b.Rows) + done*b.Uniforms[ir.RowSize]
		enter(&r.kernel.code[0], &f[0])
		if f[faultWord] == 0 {
			break
		}
		b.Report.AddFault(uint32(f[itemWord]), ir.Fault(f[faultWord]))
		done = f[itemWord] - uint64(b.First) + 1
	}
	b.Report.MostFuel = max(b.Report.MostFuel, limit-f[leastFuelWord])
	runtime.KeepAlive(r.kernel)
}
