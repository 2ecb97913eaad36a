package lazy

import (
	"encoding/binary"
	"slices"

	"idlemesh/gpu/kernel"
)

// A Call is one command with a new result. Its operands from A on are some tensors.
type Call struct {
	Command kernel.Command
	Shape   []int
	// InC is the number of elements at the end of the result that are the operand C, in the type that Command gives it.
	InC int
}

// On adds the node of a call, and returns its result in the given type.
func (c Call) On(dtype kernel.DType, inputs ...*Tensor) *Tensor {
	return inputs[0].graph.compute(dtype, c.Shape, func(g *Graph, in []*value) *value {
		command, out := c.Command, g.empty(dtype, c.Shape)
		operands := [4]*value{out}
		for i, v := range in {
			operands[1+i] = g.packed(v)
		}
		if c.InC > 0 {
			command.C = out.window(out.len-c.InC, []int{c.InC}).operand()
			command.C.Type = c.Command.C.Type
		}
		g.launch(command, operands[:]...)
		return out
	}, inputs...)
}

// Arange returns the I32 numbers from 0 to n-1.
func (g *Graph) Arange(n int) *Tensor {
	return g.compute(kernel.I32, []int{n}, func(g *Graph, _ []*value) *value {
		c, out := kernel.Command{Op: kernel.ArrayMap, M: 1, N: 1, K: 1, L: uint32(n)}, g.empty(kernel.I32, []int{n})
		c.Params[0] = binary.LittleEndian.Uint32([]byte{kernel.MapIndex, 0, kernel.MapCast + byte(kernel.I32), 0})
		g.launch(c, out)
		return out
	})
}

// Gather selects positions of an axis, as array_gather does. They are I32 or I64, and count in row-major order.
func (t *Tensor) Gather(axis int, positions *Tensor) *Tensor {
	shape := Replaced(t.shape, axis, positions.len)
	if t.len == 0 {
		return t.graph.Zeros(t.dtype, shape...)
	}
	return t.graph.compute(t.dtype, shape, func(g *Graph, in []*value) *value {
		return g.inLayout(in[0], axis, func(x *value, axis int) *value {
			c, out := along(kernel.ArrayGather, x.shape, axis), g.empty(x.dtype(), Replaced(x.shape, axis, in[1].len))
			c.N, c.L = uint32(in[1].len), c.N
			g.launch(c, out, x, g.packed(in[1]))
			return out
		})
	}, t, positions)
}

// Scatter returns the matrix t after array_scatter has written rows to it, with the given flags. It works in place
// unless t has another use.
func (t *Tensor) Scatter(flags uint16, positions, rows *Tensor) *Tensor {
	if positions.len == 0 {
		return t
	}
	c := kernel.Command{
		Op: kernel.ArrayScatter, Flags: flags, N: uint32(positions.len), K: uint32(t.shape[1]), L: uint32(t.shape[0]),
	}
	return t.graph.compute(t.dtype, t.shape, func(g *Graph, in []*value) *value {
		out := g.writable(in[0], in[1], in[2])
		g.launch(c, out, g.packed(in[1]), g.packed(in[2]))
		return out
	}, t, rows, positions)
}

// Sort returns the first k of each sorted row, for a register type and the flags of array_sort.
func (t *Tensor) Sort(flags uint16, k int) *Tensor {
	last, dtype := len(t.shape)-1, t.dtype
	if flags&kernel.Positions != 0 {
		dtype = kernel.I64
	}
	c := along(kernel.ArraySort, t.shape, last)
	c.Flags, c.K = flags, uint32(k)
	sorted := Call{Command: c, Shape: Replaced(t.shape, last, k)}.On(dtype, t)
	sorted.sortFlags = isSorted | flags
	return sorted
}

// isSorted is a bit that no flag of array_sort has.
const isSorted = 1 << 15

// partlySorted returns a stand-in for t of which a slice is the same. If t is a pending sort, and the slice takes only
// the start of each row, the stand-in sorts no more than that.
func (t *Tensor) partlySorted(axis int, strides []Stride) *Tensor {
	const leastRatio = 4
	last := len(t.shape) - 1
	if t.sortFlags == 0 || axis+len(strides) <= last {
		return t
	}
	t.graph.mu.Lock()
	inputs := slices.Clone(t.inputs)
	t.graph.mu.Unlock()
	s := strides[last-axis]
	if end := s.Start + (s.Count-1)*s.Step + 1; len(inputs) > 0 && end > 0 && leastRatio*end <= t.shape[last] {
		return inputs[0].Sort(t.sortFlags&^isSorted, end)
	}
	return t
}

// NumbersPerCounter is how many random numbers the kernel makes of each value of its counter.
const NumbersPerCounter = 4

// Random returns numbers of a distribution of the random kernel, which are I32 for its raw words and otherwise F32.
func (g *Graph) Random(distribution kernel.Function, seed, counter uint64, shape []int) *Tensor {
	const perCommand = 1 << 26
	dtype := kernel.F32
	if distribution == kernel.Bits {
		dtype = kernel.I32
	}
	return g.compute(dtype, shape, func(g *Graph, _ []*value) *value {
		out := g.empty(dtype, shape)
		for start := 0; start < out.len; start += perCommand {
			part := out.window(start, []int{min(perCommand, out.len-start)})
			first := counter + uint64(start/NumbersPerCounter)
			g.launch(kernel.Command{Op: kernel.Random, M: 1, N: uint32(part.len), Params: [10]uint32{
				kernel.RNGSeed: uint32(seed), kernel.RNGSeedHigh: uint32(seed >> 32),
				kernel.RNGCounter: uint32(first), kernel.RNGCounterHigh: uint32(first >> 32),
				kernel.RandomDistribution: distribution,
			}}, part)
		}
		return out
	})
}
