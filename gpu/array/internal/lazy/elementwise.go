package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// An operation is one instruction of the expression kernel.
type operation struct {
	code     kernel.Opcode
	function kernel.Function
	constant float32
}

// encode returns the program that applies the operation to the results of other programs.
func (op operation) encode(args []kernel.Expr) kernel.Expr {
	switch op.code {
	case kernel.OpConstant:
		return kernel.Constant(op.constant)
	case kernel.OpUnary:
		return args[0].Apply(op.function)
	case kernel.OpBinary:
		return args[0].Combine(op.function, args[1])
	}
	return args[0].Select(args[1], args[2])
}

// Full returns a tensor that repeats one number. It takes no memory, because the number goes into its readers'
// commands.
func (g *Graph) Full(x float32, shape ...int) *Tensor {
	array.Count(shape)
	return &Tensor{g, &node{shape: shape, op: operation{code: kernel.OpConstant, constant: x}}}
}

func (n *node) isConstant() bool { return n.op.code == kernel.OpConstant }

func (g *Graph) elementwise(op operation, inputs ...*Tensor) *Tensor {
	shape := inputs[0].Shape()
	for _, t := range inputs[1:] {
		if len(t.Shape()) > 0 && !slices.Equal(t.Shape(), shape) {
			shape = array.Broadcast(shape, t.Shape())
		}
	}
	return g.add(&node{shape: shape, op: op}, array.Count(shape), inputs...)
}

// Apply returns f(t) for a unary function of the expression kernel.
func (t *Tensor) Apply(f kernel.Function) *Tensor {
	return t.graph.elementwise(operation{code: kernel.OpUnary, function: f}, t)
}

// Combine returns f(t, u) for a binary function of the expression kernel, with broadcasting.
func (t *Tensor) Combine(f kernel.Function, u *Tensor) *Tensor {
	if f == kernel.Times && t == u { // With a single reader, t can still be fused.
		return t.Apply(kernel.Square)
	}
	return t.graph.elementwise(operation{code: kernel.OpBinary, function: f}, t, u)
}

// With is like Combine with a number.
func (t *Tensor) With(f kernel.Function, x float32) *Tensor { return t.Combine(f, t.graph.Full(x)) }

// Select returns no where t is zero, and yes elsewhere.
func (t *Tensor) Select(yes, no *Tensor) *Tensor {
	return t.graph.elementwise(operation{code: kernel.OpSelect}, t, yes, no)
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
