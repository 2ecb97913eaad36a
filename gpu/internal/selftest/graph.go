package selftest

import "idlemesh/gpu/kernel"

// graphCommands returns the part of ExactCommands for the kernels that version 6 adds for the graph runner.
func graphCommands() []kernel.Command {
	a, b, c := kernel.Load(0, 0), kernel.Load(1, 0), kernel.Load(2, 1)
	window := [10]uint32{
		kernel.WindowHeight: 11, kernel.WindowWidth: 37, kernel.WindowOutHeight: 6, kernel.WindowOutWidth: 19,
		kernel.WindowKernel: 3 | 3<<16, kernel.WindowStride: 2 | 2<<16, kernel.WindowPadding: 1 | 1<<16,
	}
	all := []kernel.Command{
		{Op: kernel.Im2col, M: 2, K: 3, Params: window},
		{Op: kernel.Col2im, M: 2, K: 3, Params: window},
	}
	for _, e := range []kernel.Expr{
		a.Mul(b).Add(c).Div(kernel.Constant(3)), // A compiler must not fuse the product and the sum.
		a.Combine(kernel.Less, b).Select(a.Apply(kernel.Tanh), c.Mul(c)),
		a.Combine(kernel.Equal, a).Add(b.Combine(kernel.NotEqual, c).Sub(a.Combine(kernel.LessOrEqual, b))),
	} {
		all = append(all, kernel.Command{Op: kernel.Expression, Flags: kernel.Broadcast(1, 1) | kernel.Broadcast(2, 3),
			M: 2, N: 3, K: 2, L: 27, Params: e.Params()})
	}
	return append(all, kernel.Command{Op: kernel.GemmAffine, M: 5, N: 80, K: 76})
}
