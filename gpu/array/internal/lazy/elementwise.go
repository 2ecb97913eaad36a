package lazy

import (
	"encoding/binary"
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// An operation is a piece of a program of the expression kernel. It replaces its inputs on the stack by its result.
type operation struct {
	code  kernel.Expr
	stack int // the most values that it holds at a time
	flop  int // for each element
}

// newInstructions returns the operation of each opcode that is a whole instruction.
func newInstructions() []operation {
	all := make([]operation, 1<<7)
	for opcode := range all {
		op := operation{code: kernel.Expr(rune(opcode)), stack: 2, flop: 1}
		switch {
		case byte(opcode) == kernel.OpSelect:
			op.stack = 3
		case byte(opcode) < kernel.OpBinary:
			op.stack, op.flop = 1, kernel.ExpFLOP
		}
		all[opcode] = op
	}
	return all
}

// number returns the value of a constant.
func (op *operation) number() float32 {
	return math.Float32frombits(binary.LittleEndian.Uint32([]byte(op.code[1:])))
}

// Full returns a tensor that repeats one number. It takes no memory, because the number goes into its readers'
// commands.
func (g *Graph) Full(x float32, shape ...int) *Tensor {
	if math.Float32bits(x) == 0 {
		return g.repeat(g.zero, shape)
	}
	return g.repeat(&operation{code: kernel.Constant(x)}, shape)
}

func (g *Graph) repeat(op *operation, shape []int) *Tensor {
	t := g.newTensor(constant, shape)
	t.op = op
	t.node = &node{recipe: t.recipe, term: term{bytes: len(op.code), stack: 1}}
	return t
}

func (t *Tensor) isConstant() bool { return t.kind == constant }

func (g *Graph) elementwise(op *operation, inputs ...*Tensor) *Tensor {
	return g.elementwiseIn(new(Tensor), op, inputs...)
}

// elementwiseIn fills the zero Tensor t with an elementwise operation on broadcast inputs, and adds it to the graph.
func (g *Graph) elementwiseIn(t *Tensor, op *operation, inputs ...*Tensor) *Tensor {
	t.graph = g
	t.kind = elementwise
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

// Apply returns f(t) for a unary function of the expression kernel.
func (t *Tensor) Apply(f kernel.Function) *Tensor {
	if t.isConstant() && f == kernel.Floor && isOrdinary(t.op.number()) {
		return t.graph.Full(float32(math.Floor(float64(t.op.number()))), t.shape...)
	}
	return t.graph.elementwise(&t.graph.instructions[kernel.OpUnary+byte(f)], t)
}

// Combine returns f(t, u) for a binary function of the expression kernel, with broadcasting.
func (t *Tensor) Combine(f kernel.Function, u *Tensor) *Tensor { return t.CombineIn(new(Tensor), f, u) }

// CombineIn returns f(t, u) with broadcasting, as Combine does. To save an allocation, it may store the result in room,
// which is a zero Tensor that the caller provides.
func (t *Tensor) CombineIn(room *Tensor, f kernel.Function, u *Tensor) *Tensor {
	if t.isConstant() && u.isConstant() {
		if x, ok := fold(f, t.op.number(), u.op.number()); ok {
			return t.graph.Full(x, array.Broadcast(t.shape, u.shape)...)
		}
	}
	if t == u { // Read t once and duplicate it, so that t can still be fused.
		return t.graph.elementwiseIn(room, &operation{top.Combine(f, top), 2, 1}, t)
	}
	return t.graph.elementwiseIn(room, &t.graph.instructions[kernel.OpBinary+byte(f)], t, u)
}

// fold computes a binary function of two constants on the host, with the bits that the kernel would give. It reports
// false if it cannot.
func fold(f kernel.Function, x, y float32) (result float32, ok bool) {
	switch f {
	case kernel.Plus:
		result = x + y
	case kernel.Minus:
		result = x - y
	case kernel.Times:
		result = x * y
	default:
		return 0, false
	}
	return result, isOrdinary(result)
}

// isOrdinary reports whether x is not NaN, whose bits depend on the processor.
func isOrdinary(x float32) bool { return !math.IsNaN(float64(x)) }

// These expressions build the stack code of a unary operation. The input is already on the stack, so top is empty, and
// again duplicates the top of the stack.
const (
	top   kernel.Expr = ""
	again             = kernel.Expr(rune(kernel.OpDup))
)

// Remainder returns t - floor(t/divisor)·divisor for a power of two. As one operation it reads t once, so t can still
// be fused.
func (t *Tensor) Remainder(divisor float32) *Tensor {
	if t.isConstant() {
		return t.Sub(t.Scale(1 / divisor).Apply(kernel.Floor).Scale(divisor))
	}
	multiple := again.Mul(kernel.Constant(1 / divisor)).Apply(kernel.Floor).Mul(kernel.Constant(divisor))
	return t.graph.elementwise(&operation{top.Sub(multiple), 3, 3 + kernel.ExpFLOP}, t)
}

// Periodic applies the kernel's sine or cosine to angles of any size.
func (t *Tensor) Periodic(f kernel.Function) *Tensor {
	return t.graph.elementwise(t.graph.angleReduction, t).Apply(f)
}

// newAngleReduction returns the operation that brings angles within the range of the kernel's sine. It leaves those
// below half its period unchanged.
func newAngleReduction() *operation {
	const (
		limit  = 1 << 20
		period = 2006302.75 // This float32 is within 1e-5 of a multiple of 2π.
	)
	number := kernel.Constant
	periods := again.Mul(number(1 / period)).Apply(kernel.Round).Add(number(0)) // Adding zero keeps the sign of -0.
	code := top.Sub(periods.Mul(number(period))).Combine(kernel.Most, number(-limit)).Combine(kernel.Least, number(limit))
	return &operation{code, 3, 6 + kernel.ExpFLOP}
}

// With returns f(t, x) for each element of t, where f is a binary function of the expression kernel.
func (t *Tensor) With(f kernel.Function, x float32) *Tensor { return t.Combine(f, t.graph.Full(x)) }

// Select returns no where t is zero, and yes elsewhere.
func (t *Tensor) Select(yes, no *Tensor) *Tensor {
	return t.graph.elementwise(&t.graph.instructions[kernel.OpSelect], t, yes, no)
}

// Add returns t + u.
func (t *Tensor) Add(u *Tensor) *Tensor { return t.Combine(kernel.Plus, u) }

// Sub returns t - u.
func (t *Tensor) Sub(u *Tensor) *Tensor { return t.Combine(kernel.Minus, u) }

// Mul returns t·u.
func (t *Tensor) Mul(u *Tensor) *Tensor { return t.Combine(kernel.Times, u) }

// Div returns t/u.
func (t *Tensor) Div(u *Tensor) *Tensor { return t.Combine(kernel.Over, u) }

// Scale returns t·x.
func (t *Tensor) Scale(x float32) *Tensor { return t.With(kernel.Times, x) }

// Clip limits t to a range, and keeps NaN.
func (t *Tensor) Clip(low, high float32) *Tensor {
	return t.With(kernel.Most, low).With(kernel.Least, high)
}
