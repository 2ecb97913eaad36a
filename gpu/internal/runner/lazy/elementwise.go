package lazy

import (
	"math"
	"slices"
	"sync/atomic"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// An operation is a piece of a program of array_map. It replaces its inputs on the stack by its result.
type operation struct {
	code  string
	stack int    // the most values that it holds at a time
	flop  int    // for each element
	bits  uint64 // of a constant, in its register type
}

// An instructions value caches operations by the type of their result and their opcode, which saves an allocation.
type instructions [kernel.F64 + 1][1 << 8]atomic.Pointer[operation]

// instruction returns the operation of one opcode whose result has the given type.
func (g *Graph) instruction(base kernel.Opcode, arg uint32, dtype kernel.DType) *operation {
	opcode := base + kernel.Opcode(arg)
	if op := g.instructions[dtype][opcode].Load(); op != nil {
		return op
	}
	step := kernel.MapStep{Op: base, Arg: uint8(arg), Type: dtype}
	op := &operation{code: string([]byte{opcode}), stack: step.Operands(), flop: int(step.FLOP())}
	mayWrap := arg <= kernel.Over || arg == kernel.ShiftLeft
	if base == kernel.MapBinary && mayWrap && dtype != dtype.Register() {
		op.code += string([]byte{kernel.MapCast + kernel.Opcode(dtype)})
		op.flop++
	}
	g.instructions[dtype][opcode].Store(op)
	return op
}

// Float returns a tensor that repeats one number of a float type. It takes no memory, because the number goes into its
// readers' commands.
func (g *Graph) Float(dtype kernel.DType, x float64, shape ...int) *Tensor {
	if dtype == kernel.F32 {
		return g.constant(dtype, uint64(math.Float32bits(float32(x))), shape)
	}
	return g.constant(dtype, math.Float64bits(x), shape)
}

// Integer is like Float for any type. An integer that does not fit wraps.
func (g *Graph) Integer(dtype kernel.DType, x int64, shape ...int) *Tensor {
	unused := 64 - 8*dtype.ElementSize()
	switch dtype {
	case kernel.F32:
		return g.Float(dtype, float64(float32(x)), shape...)
	case kernel.F64:
		return g.Float(dtype, float64(x), shape...)
	case kernel.I8, kernel.I16:
		return g.constant(dtype, uint64(uint32(x<<unused>>unused)), shape)
	default:
		return g.constant(dtype, uint64(x)<<unused>>unused, shape)
	}
}

// Zeros returns a tensor of zeros, which takes no memory.
func (g *Graph) Zeros(dtype kernel.DType, shape ...int) *Tensor { return g.constant(dtype, 0, shape) }

func (g *Graph) constant(dtype kernel.DType, bits uint64, shape []int) *Tensor {
	var code [1 + 8]byte
	op := &operation{code: string(kernel.AppendConstant(code[:0], dtype.Register(), bits)), stack: 1, bits: bits}
	return g.repeat(dtype, op, shape)
}

func (g *Graph) repeat(dtype kernel.DType, op *operation, shape []int) *Tensor {
	t := g.newTensor(constant, dtype, shape)
	t.op = op
	t.node = &node{recipe: t.recipe, term: term{bytes: len(op.code), stack: 1}}
	return t
}

// IsConstant reports whether t repeats one number, and so takes no memory.
func (t *Tensor) IsConstant() bool { return t.kind == constant }

// elementwiseIn fills the zero Tensor t with an elementwise operation on broadcast inputs, and adds it to the graph.
func (g *Graph) elementwiseIn(t *Tensor, dtype kernel.DType, op *operation, inputs ...*Tensor) *Tensor {
	t.graph = g
	t.kind = elementwise
	t.dtype = dtype
	t.op = op
	t.shape = inputs[0].shape
	t.len = inputs[0].len
	for _, input := range inputs[1:] {
		switch {
		case len(input.shape) == 0 || slices.Equal(input.shape, t.shape):
		case len(t.shape) == 0:
			t.shape, t.len = input.shape, input.len
		default:
			t.shape = array.Broadcast(t.shape, input.shape)
			t.len = array.Count(t.shape)
		}
	}
	return g.add(t, t.len, inputs)
}

// Cast converts the elements as array_map does.
func (t *Tensor) Cast(dtype kernel.DType) *Tensor {
	g := t.graph
	switch {
	case dtype == t.dtype:
		return t
	case t.IsConstant():
		if known := t.cast.Load(); known != nil && known.dtype == dtype {
			return known
		}
		if folded := t.fold(dtype); folded != nil {
			t.cast.Store(folded)
			return folded
		}
	}
	return g.elementwiseIn(new(Tensor), dtype, g.instruction(kernel.MapCast, uint32(dtype), dtype), t)
}

// fold converts a constant in the module, or returns nil if that is left to the device.
func (t *Tensor) fold(dtype kernel.DType) *Tensor {
	g := t.graph
	switch {
	case t.dtype == kernel.F32 && dtype == kernel.F64:
		return g.Float(dtype, float64(math.Float32frombits(uint32(t.op.bits))), t.shape...)
	case t.dtype == kernel.F64 && dtype == kernel.F32:
		return g.Float(dtype, math.Float64frombits(t.op.bits), t.shape...)
	case t.dtype.Register() == kernel.I32:
		return g.Integer(dtype, int64(int32(t.op.bits)), t.shape...)
	case t.dtype == kernel.I64:
		return g.Integer(dtype, int64(t.op.bits), t.shape...)
	}
	return nil
}

// Apply returns f(t) for a unary function of array_map.
func (t *Tensor) Apply(f kernel.Function) *Tensor {
	return t.graph.elementwiseIn(new(Tensor), t.dtype, t.graph.instruction(kernel.MapUnary, f, t.dtype), t)
}

// Combine returns f(t, u) for a binary function of array_map and tensors of one type, with broadcasting. A comparison
// gives U8.
func (t *Tensor) Combine(f kernel.Function, u *Tensor) *Tensor { return t.CombineIn(new(Tensor), f, u) }

// CombineIn is like Combine. To save an allocation, it may store the result in room, which is a zero Tensor that the
// caller provides.
func (t *Tensor) CombineIn(room *Tensor, f kernel.Function, u *Tensor) *Tensor {
	g, dtype := t.graph, t.dtype
	if kernel.IsComparison(f) {
		dtype = kernel.U8
	}
	op := g.instruction(kernel.MapBinary, f, dtype)
	if t == u { // Read t once and duplicate it, so that t can still be fused.
		twice := &operation{code: string(rune(kernel.MapDup)) + op.code, stack: 2, flop: op.flop}
		return g.elementwiseIn(room, dtype, twice, t)
	}
	return g.elementwiseIn(room, dtype, op, t, u)
}

// Select returns no where the U8 t is zero, and yes elsewhere.
func (t *Tensor) Select(yes, no *Tensor) *Tensor {
	return t.graph.elementwiseIn(new(Tensor), yes.dtype, t.graph.instruction(kernel.MapSelect, 0, yes.dtype), t, yes, no)
}

// Periodic applies the kernel's sine or cosine to angles of any size.
func (t *Tensor) Periodic(f kernel.Function) *Tensor {
	const (
		limit  = 1 << 20    // The functions of F32 end here.
		period = 2006302.75 // This float32 is within 1e-5 of a multiple of 2π.
	)
	if t.dtype == kernel.F64 {
		return t.Apply(f)
	}
	// As one operation, the remainder reads t once, so t can still be fused. Adding zero keeps the sign of -0.
	number := func(code []byte, x float32, f kernel.Function) []byte {
		return append(kernel.AppendConstant(code, kernel.F32, uint64(math.Float32bits(x))), kernel.MapBinary+byte(f))
	}
	code := append(number([]byte{kernel.MapDup}, 1/period, kernel.Times), kernel.MapUnary+byte(kernel.Round))
	code = append(number(number(code, 0, kernel.Plus), period, kernel.Times), kernel.MapBinary+byte(kernel.Minus))
	g := t.graph
	rest := g.elementwiseIn(new(Tensor), t.dtype, &operation{code: string(code), stack: 3, flop: 5}, t)
	return rest.Combine(kernel.Most, g.Float(t.dtype, -limit)).Combine(kernel.Least, g.Float(t.dtype, limit)).Apply(f)
}

func (t *Tensor) add(u *Tensor) *Tensor { return t.Combine(kernel.Plus, u) }
