package native

import (
	"unsafe"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A frame holds all the state of a function. It starts with the words below. The uniforms are followed by the inputs'
// addresses, those by the Stack window, and that by constants and spilled registers.
type frame []uint64

const (
	itemWord = iota
	rowWord
	constantsWord
	cellsWord
	// Vector code has an spmd.State instead of the next three.
	itemsLeftWord
	leastFuelWord // the least fuel that a finished item had left
	faultWord     // nonzero if the code has returned early, at the item in itemWord
	firstUniformWord
)

// newFrame returns a frame for a function. It shares no cache line with other memory.
func newFrame(f function) frame {
	const lineWords = frameAlignment / 8
	words := make(frame, alignUp(len(f.frame), frameAlignment)/8+lineWords)
	words = words[-addressOf(words)%frameAlignment/8:]
	copy(unsafe.Slice((*byte)(unsafe.Pointer(&words[0])), len(f.frame)), f.frame)
	return words
}

func addressOf[T any](s []T) uint64 { return uint64(uintptr(unsafe.Pointer(unsafe.SliceData(s)))) }

// bind stores what all items of a batch share.
func (f frame) bind(p *ir.Program, b *ir.Batch) {
	copy(f[firstUniformWord:], b.Uniforms[:ir.FirstArgument+len(p.Arguments)])
	f[cellsWord], f[constantsWord] = addressOf(b.Cells), addressOf(p.Constants)
	for i := range p.Inputs {
		f[wordOf(p, ir.Inputs+ir.Window(i))] = addressOf(b.Inputs[i])
	}
}

// startAt makes the function start with one of a batch's items.
func (f frame) startAt(b *ir.Batch, index uint32) {
	f[itemWord] = uint64(b.First) + uint64(index)
	f[rowWord] = addressOf(b.Rows) + uint64(index)*b.Uniforms[ir.RowSize]
}
