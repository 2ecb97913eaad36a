package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

const wordBytes = 4

// A value is a strided view of device memory.
type value struct {
	// memory keeps the bytes alive. The machine takes them for float32, and start is the address of its first word.
	memory *machine.Value
	start  kernel.Operand
	shape  []int
	// strides is nil if the value is dense, which means that its elements are in row-major order without gaps.
	strides []int
	offset  int // in elements
	len     int
}

func (v *value) dtype() kernel.DType { return v.start.Type }

func (v *value) isDense() bool { return v.strides == nil }

func (v *value) allStrides() []int {
	if v.isDense() {
		return array.Strides(v.shape)
	}
	return v.strides
}

func wordsFor(dtype kernel.DType, count int) int {
	return (count*dtype.ElementSize() + wordBytes - 1) / wordBytes
}

// empty returns a dense value whose elements are undefined.
func (g *Graph) empty(dtype kernel.DType, shape []int) *value {
	return g.adopt(g.machine.Words(wordsFor(dtype, array.Count(shape))), dtype, shape)
}

// adopt returns the dense memory of the machine as a value.
func (g *Graph) adopt(memory *machine.Value, dtype kernel.DType, shape []int) *value {
	v := &value{memory: memory, start: g.machine.Address(memory), shape: shape, len: array.Count(shape)}
	v.start.Type = dtype
	return v
}

// forMachine returns a value of F32 as the machine's own.
func (v *value) forMachine() *machine.Value {
	return v.memory.Restride(v.shape, v.allStrides(), v.offset)
}

func (g *Graph) fromMachine(v *machine.Value) *value {
	return g.adopt(g.machine.Dense(v), kernel.F32, v.Shape)
}

// address returns the last word boundary at or before the element at a position, and the elements between them.
func (v *value) address(position int) (o kernel.Operand, rest int) {
	size := v.dtype().ElementSize()
	bytes := position * size
	o = v.start
	o.Offset += uint64(bytes &^ (wordBytes - 1))
	return o, bytes % wordBytes / size
}

// operand returns the address of a value that starts at a word boundary.
func (v *value) operand() kernel.Operand {
	o, _ := v.address(v.offset)
	return o
}

// isPacked reports whether the kernels without strides can take v.
func (v *value) isPacked() bool {
	_, rest := v.address(v.offset)
	return v.isDense() && rest == 0
}

func (v *value) view(shape, strides []int, offset int) *value {
	if array.IsDense(shape, strides) {
		strides = nil
	}
	return &value{v.memory, v.start, shape, strides, v.offset + offset, array.Count(shape)}
}

// window returns consecutive elements of a dense value.
func (v *value) window(start int, shape []int) *value {
	return &value{v.memory, v.start, shape, nil, v.offset + start, array.Count(shape)}
}

func (v *value) sharesMemory(w *value) bool { return v.memory.SharesMemory(w.memory) }

// isAlike reports whether two values differ at most in their offsets.
func (v *value) isAlike(w *value) bool {
	return v.start == w.start && v.len == w.len && slices.Equal(v.strides, w.strides) && slices.Equal(v.shape, w.shape)
}

func (v *value) transpose(order layout) *value {
	if slices.IsSorted(order) {
		return v
	}
	return v.view(order.permute(v.shape), order.permute(v.allStrides()), 0)
}

// slice selects positions of consecutive axes, from the given one on.
func (v *value) slice(axis int, selected ...Stride) *value {
	rank, offset := len(v.shape), 0
	both := append(append(make([]int, 0, 2*rank), v.shape...), v.allStrides()...)
	shape, strides := both[:rank:rank], both[rank:]
	for i, s := range selected {
		offset += s.Start * strides[axis+i]
		shape[axis+i] = s.Count
		strides[axis+i] *= s.Step
	}
	return v.view(shape, strides, offset)
}

// strideIn returns the stride along an axis of a result of some rank, to which v broadcasts.
func (v *value) strideIn(rank, axis int) int {
	axis -= rank - len(v.shape)
	switch {
	case axis < 0 || v.shape[axis] == 1:
		return 0
	case v.strides != nil:
		return v.strides[axis]
	}
	stride := 1
	for _, n := range v.shape[axis+1:] {
		stride *= n
	}
	return stride
}

func (v *value) expand(shape []int) *value {
	strides := make([]int, len(shape))
	for axis := range strides {
		strides[axis] = v.strideIn(len(shape), axis)
	}
	return v.view(shape, strides, 0)
}

// distinct returns the number of elements, without the repetitions of broadcasting.
func (v *value) distinct() int {
	count := v.len
	for axis, stride := range v.strides {
		if stride == 0 {
			count /= v.shape[axis]
		}
	}
	return count
}

// isScattered reports whether v has several distinct elements, of which no two are next to each other in memory.
func (v *value) isScattered() bool {
	for axis, stride := range v.strides {
		if stride == 1 && v.shape[axis] > 1 {
			return false
		}
	}
	return !v.isDense() && v.distinct() > 1
}

// reshaped returns v with another shape of the same length, or nil if no strides can express that.
func (v *value) reshaped(shape []int) *value {
	if v.isDense() {
		return v.window(0, shape)
	}
	if strides := array.Restrided(v.shape, v.strides, shape); strides != nil {
		return v.view(shape, strides, 0)
	}
	return nil
}

func (g *Graph) reshape(v *value, shape []int) *value {
	if w := v.reshaped(shape); w != nil {
		return w
	}
	return g.packed(v).window(0, shape)
}

// packed returns v, or a copy of it that is packed.
func (g *Graph) packed(v *value) *value {
	if v.isPacked() {
		return v
	}
	return g.copied(v)
}

// copied returns a dense copy.
func (g *Graph) copied(v *value) *value {
	out := g.empty(v.dtype(), v.shape)
	g.store(out, v)
	return out
}

// canOverwrite reports whether a kernel may write to v, because nothing else refers to its memory. It must be all of
// that memory, which it would otherwise keep alive.
func (g *Graph) canOverwrite(v *value) bool {
	return v.offset == 0 && v.distinct() == v.len && g.machine.Reclaim(v.memory, wordsFor(v.dtype(), v.len))
}

// writable returns a packed value with the elements of v, which a kernel may overwrite while it reads the others.
func (g *Graph) writable(v *value, others ...*value) *value {
	if v.isPacked() && g.canOverwrite(v) && !slices.ContainsFunc(others, v.sharesMemory) {
		return v
	}
	return g.copied(v)
}

// launch queues a command whose operands Dst, A, B and C are the given packed values, of which some may be nil.
func (g *Graph) launch(c kernel.Command, operands ...*value) {
	for i, v := range operands {
		if v != nil {
			*[...]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C}[i] = v.operand()
		}
	}
	g.machine.Queue(&c, g.checker.Cost(&c))
}
