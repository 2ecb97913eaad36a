package tensor

import "idlemesh/gpu/kernel"

// MatMulOptions are the optional parts of a matmul.
type MatMulOptions struct {
	// Bias is added to every row of the result.
	Bias Tensor
	// Accumulate adds the result to dst instead of overwriting it.
	Accumulate bool
	// Scale multiplies the result, for float32 weights only. Zero means 1.
	Scale float64
	// Order is the summation order for 16-bit weights: kernel.Lanes or kernel.Chain.
	Order uint16
	// Precision applies to a large product without a Scale.
	Precision kernel.Precision
}

// takesInt8 reports whether a matmul command should become a GemmRotated.
func takesInt8(c *kernel.Command, p kernel.Precision) bool {
	return p == kernel.Int8Precision && kernel.IsLargeProduct(int(c.M), int(c.N), int(c.K))
}

// MatMul computes dst = x·wᵀ with the kernel for the element type of w. Q8 weights require x in Q8 too.
func (r *Recorder) MatMul(dst, x, w Tensor, o MatMulOptions) {
	c := r.record(kernel.Gemm, dst, x, w)
	c.K, c.C = uint32(w.Cols), o.Bias.Operand
	beta := kernel.QuantizedGemmBeta
	switch {
	case takesInt8(c, o.Precision) && w.Type != kernel.Q8 && o.Scale == 0:
		c.Op, c.Flags = kernel.GemmRotated, kernel.TransB
		if o.Accumulate {
			addToDst(c)
		}
		return
	case w.Type == kernel.F32:
		c.Flags = kernel.TransB
		c.Params[kernel.GemmAlpha] = bits(o.Scale)
		beta = kernel.GemmBeta
	case w.Type == kernel.Q8:
		c.Op = kernel.GemmQ8
	// For quantized weights, accumulating in a single sum (kernel.Chain) is fastest at any batch size.
	case w.Type.Format().Group > 0:
		c.Op, c.Flags = kernel.GemmGGUF, kernel.Chain
	default:
		c.Op, c.Flags = kernel.GemmGGUF, o.Order
	}
	if o.Accumulate {
		c.Params[beta] = bits(1)
	}
}

// A Projection is a linear layer whose result Dst is x·Weightᵀ + Bias, plus what its adapters add.
type Projection struct {
	Dst, Weight Tensor
	Bias        Tensor // optional
	Accumulate  bool   // the result includes what Dst holds
	Adapters    []LoRA
}

// A LoRA adds Scale·x·Aᵀ·Bᵀ to some rows of a projection.
type LoRA struct {
	A, B  Tensor
	Scale float64
	// LowRank gets x·Aᵀ. It has a row for each adapted row, and the first of those is FirstRow.
	LowRank  Tensor
	FirstRow int
}

// ProjectOptions apply to all projections of one input.
type ProjectOptions struct {
	Order     uint16           // see MatMulOptions
	Precision kernel.Precision // of the weights' products; those of the adapters stay in float32
	// Quantized is needed only for Q8 weights, and gets the input in that type.
	Quantized kernel.Buffer
}

// Project computes several projections of x. Their matmuls are consecutive, so that a GPU quantizes x once.
func (r *Recorder) Project(x Tensor, projections []Projection, o ProjectOptions) {
	input := x
	if o.Quantized != 0 {
		input = New(o.Quantized, x.Rows, x.Cols).As(kernel.Q8)
		r.record(kernel.Quantize, input, x, Tensor{})
	}
	for i := range projections {
		p := &projections[i]
		r.MatMul(p.Dst, input, p.Weight, MatMulOptions{
			Bias: p.Bias, Accumulate: p.Accumulate, Order: o.Order, Precision: o.Precision,
		})
	}
	for i := range projections {
		for _, a := range projections[i].Adapters {
			r.toLowRank(x, a)
			r.fromLowRank(projections[i].Dst, a, true)
		}
	}
}

func (r *Recorder) toLowRank(x Tensor, a LoRA) {
	r.MatMul(a.LowRank, x.Slice(a.FirstRow, a.LowRank.Rows), a.A, MatMulOptions{})
}

// fromLowRank writes an adapter's share of a projection to its rows of dst, or adds it to them.
func (r *Recorder) fromLowRank(dst Tensor, a LoRA, add bool) {
	r.MatMul(dst.Slice(a.FirstRow, a.LowRank.Rows), a.LowRank, a.B, MatMulOptions{Scale: a.Scale, Accumulate: add})
}

// GroupedMatMul computes dst[i] = x[i]·w[which[i]]ᵀ, where w holds the rows of several matrices. Matrices that are not
// quantized need kernel.GemmExperts.
func (r *Recorder) GroupedMatMul(dst, x, w, which Tensor) Tensor {
	c := r.record(kernel.GemmGrouped, dst, x, w)
	c.K, c.L, c.C = uint32(w.Cols), uint32(w.Rows/dst.Cols), which.Operand
	if w.Type.Format().Group == 0 {
		c.Op, c.Flags = kernel.GemmExperts, kernel.TransB
	}
	return dst
}
