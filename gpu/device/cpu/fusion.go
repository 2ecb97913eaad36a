package cpu

import (
	"runtime"

	"idlemesh/gpu/kernel"
)

// fuse lets o, which is bound to the first of cmds, also run the commands that fusable finds. It returns their number.
func (b *Backend) fuse(o *call, cmds []kernel.Command) int {
	o.fused, o.residual = nil, nil
	if !b.simd || runtime.GOARCH != "amd64" { // Only directTask adds a residual.
		return 0
	}
	n, residual := fusable(cmds)
	if n > 0 {
		b.mu.RLock()
		defer b.mu.RUnlock()
		o.fused, o.residual = cmds[1:1+n], b.wordsLocked(&residual)
	}
	return n
}

// fusable recognises the end of a residual block: a convolution, an Add to its output in place, and perhaps a ReLU in
// place. It returns the number of commands after the convolution, and the Add's other operand. Running them in the
// convolution's epilogue leaves the same bits in memory, and saves two passes over it.
func fusable(cmds []kernel.Command) (n int, residual kernel.Operand) {
	conv := &cmds[0]
	if conv.Op != kernel.Conv2D || conv.Flags != 0 || len(cmds) < 2 {
		return 0, residual
	}
	pixels := uint64(conv.Params[kernel.WindowOutHeight]) * uint64(conv.Params[kernel.WindowOutWidth])
	size := uint64(conv.M) * uint64(conv.N) * pixels
	inPlace := func(c *kernel.Command, op kernel.Op) bool {
		return c.Op == op && c.Flags == 0 && c.Dst == conv.Dst && uint64(c.M)*uint64(c.N) == size
	}
	add := &cmds[1]
	if !inPlace(add, kernel.Add) || (add.A == conv.Dst) == (add.B == conv.Dst) {
		return 0, residual
	}
	if residual = add.A; residual == conv.Dst { // Validation has shown that the other operand does not overlap Dst.
		residual = add.B
	}
	if len(cmds) > 2 && inPlace(&cmds[2], kernel.Unary) && cmds[2].A == conv.Dst &&
		cmds[2].Params[kernel.UnaryFunction] == kernel.Rectify {
		return 2, residual
	}
	return 1, residual
}

// upcoming describes the weights of the next matmul, which the current one prefetches. The zero value means none.
type upcoming struct {
	b         matrix
	k, n      int
	prepacked bool
}

// findUpcoming looks a few commands ahead of a Gemm with several rows.
func (b *Backend) findUpcoming(cmds []kernel.Command) upcoming {
	const lookahead = 8
	if cmds[0].Op != kernel.Gemm || cmds[0].M == 1 {
		return upcoming{}
	}
	for i := 1; i < min(len(cmds), lookahead); i++ {
		if c := &cmds[i]; c.Op == kernel.Gemm && c.L <= 1 && c.Flags&kernel.TransB == 0 && c.B.Type == kernel.F32 {
			b.mu.RLock()
			defer b.mu.RUnlock()
			weights := matrix{v: floats(b.wordsLocked(&c.B)), rowStride: int(max(c.Params[kernel.GemmLeadB], c.N)), colStride: 1}
			return upcoming{weights, int(c.K), int(c.N), b.layouts[c.B.Buffer].packed}
		}
	}
	return upcoming{}
}
