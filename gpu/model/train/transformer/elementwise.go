package transformer

import "idlemesh/gpu/kernel"

// elementwise records commands whose operands all have the same shape.
type elementwise struct {
	n             *Network
	rows, columns int
}

// apply records a command and returns it, so that the caller can set further fields.
func (e elementwise) apply(op kernel.Op, dst, a, b kernel.Operand) *kernel.Command {
	e.n.record(kernel.Command{Op: op, M: uint32(e.rows), N: uint32(e.columns), Dst: dst, A: a, B: b})
	return &e.n.cmds[len(e.n.cmds)-1]
}

func (e elementwise) copy(dst, x kernel.Operand) *kernel.Command {
	return e.apply(kernel.Copy, dst, x, kernel.Operand{})
}

func (e elementwise) unary(f kernel.Function, dst, x kernel.Operand) {
	e.apply(kernel.Unary, dst, x, kernel.Operand{}).Params[0] = f
}

// unaryBackward multiplies grad by the derivative of f at x.
func (e elementwise) unaryBackward(f kernel.Function, grad, x kernel.Operand) {
	e.apply(kernel.UnaryBack, grad, x, grad).Params[0] = f
}

// scale multiplies x by a factor. As in arch.Scales, zero means that there is none.
func (e elementwise) scale(x kernel.Operand, factor float64) { e.scaleTo(x, x, factor) }

// scaleTo is like scale, but writes to dst. It returns where the result is, which is x if there is no factor.
func (e elementwise) scaleTo(dst, x kernel.Operand, factor float64) kernel.Operand {
	if factor == 0 || factor == 1 {
		return x
	}
	e.n.record(kernel.Command{
		Op: kernel.Fill, M: 1, N: uint32(e.columns), Dst: e.n.factors, Params: [10]uint32{bits(factor)},
	})
	e.apply(kernel.Mul, dst, x, e.n.factors).Flags = kernel.ByRow
	return dst
}
