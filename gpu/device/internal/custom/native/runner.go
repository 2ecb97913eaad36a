package native

import (
	"encoding/binary"
	"runtime"
	"unsafe"

	"idlemesh/gpu/device/internal/custom/ir"
)

// The machine code keeps all its state in a frame, which starts with these words. The uniforms are followed by the
// inputs' addresses, those by the stack window, and that by constants and spilled registers.
const (
	itemWord = iota
	itemsLeftWord
	rowWord
	constantsWord
	cellsWord
	leastFuelWord // the least fuel that a finished item had left
	faultWord     // nonzero if the code has returned early, at the item in itemWord
	firstUniformWord
)

// maxPause is the most items that run one by one before lockstep is tried again.
const maxPause = 1 << 12

// A compiledRunner tries items in lockstep first. If that gives up, they start again one by one, which is right because
// an item begins by clearing all that it can write. Each further failure doubles the pause before the next attempt.
type compiledRunner struct {
	kernel           *Kernel
	single, lockstep instance
	pause, nextPause uint64 // in items
	groupFuel        uint64 // the most that an item of the current group has used
}

// An instance is a function with a frame of its own. Its code is nil if there is no such function.
type instance struct {
	code  []byte
	frame []uint64
}

func (f function) instantiate() instance {
	words := make([]uint64, len(f.frame)/8)
	for i := range words {
		words[i] = binary.LittleEndian.Uint64(f.frame[8*i:])
	}
	return instance{f.code, words}
}

func addressOf[T any](s []T) uint64 { return uint64(uintptr(unsafe.Pointer(unsafe.SliceData(s)))) }

// Run implements Runner.
func (r *compiledRunner) Run(b ir.Batch) {
	// A frame holds plain addresses, so the memory must be on the heap, where it does not move.
	var pinner runtime.Pinner
	defer pinner.Unpin()
	pinner.Pin(unsafe.SliceData(b.Rows))
	for _, input := range b.Inputs {
		pinner.Pin(unsafe.SliceData(input))
	}
	pinner.Pin(unsafe.SliceData(b.Cells))
	r.single.bind(r.kernel.Program, &b)
	r.lockstep.bind(r.kernel.Program, &b)
	for first := uint64(0); first < uint64(b.Items); first += ir.GroupItems {
		count := min(ir.GroupItems, uint64(b.Items)-first)
		r.groupFuel = 0
		r.runGroup(&b, first, first+count)
		b.Report.Fuel += count * r.groupFuel
	}
	runtime.KeepAlive(r.kernel)
}

// bind puts into the frame what all items of a batch share.
func (in instance) bind(p *ir.Program, b *ir.Batch) {
	if in.code == nil {
		return
	}
	f := in.frame
	copy(f[firstUniformWord:], b.Uniforms[:ir.FirstArgument+len(p.Arguments)])
	f[cellsWord], f[constantsWord] = addressOf(b.Cells), addressOf(p.Constants)
	for i := range p.Inputs {
		f[wordOf(p, ir.Inputs+ir.Window(i))] = addressOf(b.Inputs[i])
	}
}

func (r *compiledRunner) runGroup(b *ir.Batch, done, end uint64) {
	for done < end {
		left := end - done
		if r.lockstep.code != nil && r.pause == 0 && left >= Lanes {
			done += r.runInLockstep(b, done, left/Lanes*Lanes)
			continue
		}
		if r.pause > 0 {
			left = min(left, r.pause)
		}
		finished, fault := r.run(r.single, b, done, left)
		if fault != 0 {
			b.Report.AddFault(b.First+uint32(done+finished), fault)
			r.groupFuel = b.Uniforms[ir.FuelLimit]
			finished++
		}
		done, r.pause = done+finished, r.pause-min(r.pause, finished)
	}
}

func (r *compiledRunner) runInLockstep(b *ir.Batch, index, count uint64) (finished uint64) {
	finished, fault := r.run(r.lockstep, b, index, count)
	if finished > 0 {
		r.nextPause = 0
	}
	if fault != 0 {
		r.pause = max(r.nextPause, Lanes)
		r.nextPause = min(2*r.pause, maxPause)
	}
	return finished
}

// run runs some of a batch's items, up to the first fault.
func (r *compiledRunner) run(in instance, b *ir.Batch, index, count uint64) (finished uint64, _ ir.Fault) {
	f, limit := in.frame, b.Uniforms[ir.FuelLimit]
	f[itemWord], f[itemsLeftWord] = uint64(b.First)+index, count
	f[rowWord] = addressOf(b.Rows) + index*b.Uniforms[ir.RowSize]
	f[leastFuelWord], f[faultWord] = limit, 0
	enter(&in.code[0], &f[0])
	b.Report.MostFuel = max(b.Report.MostFuel, limit-f[leastFuelWord])
	r.groupFuel = max(r.groupFuel, limit-f[leastFuelWord])
	return count - f[itemsLeftWord], ir.Fault(f[faultWord])
}
