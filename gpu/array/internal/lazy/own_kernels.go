package lazy

import (
	"runtime"
	"unsafe"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// The methods in this file move the arguments and results of an own kernel, a function that the module brings. Their
// words may hold any bits, so they must never be treated as floats.

// Bits returns the memory of t in row-major order.
func (t *Tensor) Bits() Words {
	if t.isConstant() {
		dense := func(m *machine.Machine, in []*machine.Value) *machine.Value { return m.Dense(in[0]) }
		return Words{t.graph.compute(t.Shape(), dense, t)}
	}
	return Words{t}
}

// AsFloats undoes Bits.
func (w Words) AsFloats() *Tensor { return w.tensor }

// Len returns the number of words.
func (w Words) Len() int { return w.tensor.Len() }

// Reshape returns the words in another shape.
func (w Words) Reshape(shape ...int) Words { return Words{w.tensor.Reshape(shape...)} }

// Eval submits the commands that compute w, and does not wait for the device.
func (w Words) Eval() { w.tensor.Eval() }

// Read fills dst, which is aligned and a whole number of words, from the given word on.
func (w Words) Read(start int, dst []byte) {
	w.tensor.Read(start, unsafe.Slice((*float32)(unsafe.Pointer(unsafe.SliceData(dst))), len(dst)/4))
}

// copyWords returns the command that copies a matrix, given the distances between the rows of both sides.
func copyWords(rows, columns, from, to int) kernel.Command {
	return kernel.Command{Op: kernel.Copy, Dst: int32Operand, A: int32Operand, M: uint32(rows), N: uint32(columns),
		Params: [10]uint32{kernel.CopyLeadA: uint32(from), kernel.CopyLeadDst: uint32(to)}}
}

// wordsFrom returns a dense tensor's memory from the given word on.
func wordsFrom(m *machine.Machine, v *machine.Value, start int) *machine.Value {
	return m.Reshape(v, v.Len()).Slice(0, start, v.Len()-start, 1)
}

// maxCopiedLen keeps one command within the limits of a list.
const maxCopiedLen = 1 << 26

// Columns returns n columns of a matrix, from the given one on.
func (w Words) Columns(start, n int) Words {
	rows, width := w.Shape()[0], w.Shape()[1]
	if n == width {
		return w
	}
	return Words{w.tensor.graph.compute([]int{rows, n}, func(m *machine.Machine, in []*machine.Value) *machine.Value {
		out, step := m.Empty(array.Float32, rows, n), max(maxCopiedLen/n, 1)
		for row := 0; row < rows; row += step {
			m.Emit(copyWords(min(step, rows-row), n, width, n), wordsFrom(m, out, row*n), wordsFrom(m, in[0], row*width+start))
		}
		return out
	}, w.tensor)}
}

// Interleave returns the matrix whose two columns are the words of w and of high.
func (w Words) Interleave(high Words) Words {
	rows := w.Len()
	return Words{w.tensor.graph.compute([]int{rows, 2}, func(m *machine.Machine, in []*machine.Value) *machine.Value {
		out := m.Empty(array.Float32, rows, 2)
		for column, v := range in {
			for row := 0; row < rows; row += maxCopiedLen {
				m.Emit(copyWords(min(maxCopiedLen, rows-row), 1, 1, 2), wordsFrom(m, out, 2*row+column), wordsFrom(m, v, row))
			}
		}
		return out
	}, w.tensor, high.tensor)}
}

// Lend computes the given tensors, and calls use with their device addresses while it has exclusive use of the device.
// An empty tensor has a zero address. The function use may write to tensors that come from Empty. An error from it is
// returned, and leaves the graph usable.
func (g *Graph) Lend(all []Words, use func([]kernel.Operand) error) (err error) {
	for _, w := range all {
		w.Eval()
	}
	g.locked(func() {
		addresses := make([]kernel.Operand, len(all))
		for i, w := range all {
			if w.Len() > 0 {
				addresses[i] = g.machine.Address(w.tensor.node.value)
			}
		}
		g.machine.Flush()
		err = use(addresses)
	})
	runtime.KeepAlive(all)
	return err
}
