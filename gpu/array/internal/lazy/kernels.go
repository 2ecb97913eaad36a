package lazy

import (
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// Words is a dense tensor whose memory holds int32 instead of float32, as kernels take and give positions. It has no
// views, because a copy through float32 would change the words that look like NaN.
type Words struct{ tensor *Tensor }

var int32Operand = kernel.Operand{Type: kernel.I32}

// launch adds a node for one command, whose operands from A on are the inputs.
func (g *Graph) launch(c kernel.Command, shape []int, inputs ...*Tensor) *Tensor {
	return g.compute(shape, func(m *machine.Machine, in []*machine.Value) *machine.Value {
		out := m.Empty(array.Float32, shape...)
		m.Emit(c, append([]*machine.Value{out}, in...)...)
		return out
	}, inputs...)
}

func (t *Tensor) cast(from, to kernel.DType, count int, shape []int) *Tensor {
	c := kernel.Command{Op: kernel.Cast, M: 1, N: uint32(count)}
	c.A.Type, c.Dst.Type = from, to
	return t.graph.launch(c, shape, t)
}

// AsWords declares that Write has filled t with int32.
func (t *Tensor) AsWords() Words { return Words{t} }

// ToWords converts whole numbers to int32. The result lives as long as t, because a loop often uses the same positions.
func (t *Tensor) ToWords() Words {
	words := t.words.Load()
	if words == nil {
		words = t.cast(kernel.F32, kernel.I32, t.Len(), t.Shape())
		t.words.Store(words)
	}
	return Words{words}
}

// PackBytes makes a word of each row of a matrix with four signed bytes, of which the lowest comes first.
func (t *Tensor) PackBytes() Words {
	return Words{t.cast(kernel.F32, kernel.I8, t.Len(), t.Shape()[:1])}
}

// Shape returns the lengths of the axes.
func (w Words) Shape() []int { return w.tensor.Shape() }

// Floats converts the words to float32, which rounds those beyond 2^24.
func (w Words) Floats() *Tensor {
	return w.tensor.cast(kernel.I32, kernel.F32, w.tensor.Len(), w.Shape())
}

// Bytes undoes PackBytes.
func (w Words) Bytes() *Tensor {
	n := w.tensor.Len()
	return w.tensor.cast(kernel.I8, kernel.F32, 4*n, []int{n, 4})
}

// Rows returns the rows of a matrix that have the given numbers.
func (t *Tensor) Rows(numbers Words) *Tensor {
	count, size, width := numbers.tensor.Len(), t.Shape()[0], t.Shape()[1]
	c := kernel.Command{Op: kernel.GetRows, B: int32Operand, M: uint32(count), N: uint32(width), K: uint32(size)}
	return t.graph.launch(c, []int{count, width}, t, numbers.tensor)
}

// AddRows returns the matrix t with each of the given rows added to the row of its number, in order.
func (t *Tensor) AddRows(numbers Words, rows *Tensor) *Tensor {
	count, size, width := numbers.tensor.Len(), t.Shape()[0], t.Shape()[1]
	if count == 0 {
		return t
	}
	c := kernel.Command{Op: kernel.GetRowsBack, B: int32Operand, M: uint32(count), N: uint32(width), K: uint32(size)}
	return t.graph.compute(t.Shape(), func(m *machine.Machine, in []*machine.Value) *machine.Value {
		out := writable(m, in[0], in[1])
		m.Emit(c, out, in[1], in[2])
		return out
	}, t, rows, numbers.tensor)
}

// SortRows sorts the last axis in ascending order. The sort is stable, and puts NaN last. It runs once for each result
// that is used.
func (t *Tensor) SortRows() (sorted *Tensor, positions Words) {
	shape, keys := t.Shape(), t.Apply(kernel.Neg) // The kernel sorts in descending order.
	result := func(i int) *Tensor {
		return t.graph.compute(shape, func(m *machine.Machine, in []*machine.Value) *machine.Value {
			n := in[0].Dim(-1)
			c := kernel.Command{Op: kernel.TopK, C: int32Operand, M: uint32(in[0].Len() / n), N: uint32(n), K: uint32(n)}
			out := [...]*machine.Value{m.Empty(array.Float32, shape...), m.Empty(array.Float32, shape...)}
			m.Emit(c, out[0], in[0], nil, out[1])
			return out[i]
		}, keys)
	}
	return result(0).Apply(kernel.Neg), Words{result(1)}
}

// NumbersPerCounter is how many random numbers the kernel makes of each value of its counter.
const NumbersPerCounter = 4

// Random returns numbers of a distribution of the random kernel.
func (g *Graph) Random(distribution kernel.Function, seed, counter uint64, shape []int) *Tensor {
	const perCommand = 1 << 26
	return g.compute(shape, func(m *machine.Machine, _ []*machine.Value) *machine.Value {
		out := m.Empty(array.Float32, array.Count(shape))
		for start := 0; start < out.Len(); start += perCommand {
			part := out.Slice(0, start, min(perCommand, out.Len()-start), 1)
			first := counter + uint64(start/NumbersPerCounter)
			m.Emit(kernel.Command{Op: kernel.Random, M: 1, N: uint32(part.Len()), Params: [10]uint32{
				kernel.RNGSeed: uint32(seed), kernel.RNGSeedHigh: uint32(seed >> 32),
				kernel.RNGCounter: uint32(first), kernel.RNGCounterHigh: uint32(first >> 32),
				kernel.RandomDistribution: distribution,
			}}, part)
		}
		return m.Reshape(out, shape...)
	})
}

// Rotate multiplies the complex number t[k, b, q] + i·t[k, b, n+q] by exp(i·k·angles[q]), for n angles.
func (t *Tensor) Rotate(angles *Tensor) *Tensor {
	shape := t.Shape()
	c := kernel.Command{Op: kernel.RoPE, Flags: kernel.Halves,
		M: uint32(shape[0]), N: uint32(shape[1]), K: uint32(shape[2])}
	return t.graph.compute(shape, func(m *machine.Machine, in []*machine.Value) *machine.Value {
		return m.InPlace(c, in[0].Donate(), in[1])
	}, t, angles)
}
