package tensor

import (
	"math"
	"slices"

	"idlemesh/gpu/kernel"
)

// Project implements Ops. The biases are frozen, and each adapter covers all rows.
func (t *Tape) Project(x Tensor, projections []Projection, o ProjectOptions) {
	own, needed := slices.Clone(projections), t.needsGradient(x)
	for i := range own {
		p := &own[i]
		p.Dst, p.Accumulate, p.Adapters = t.like(p.Dst), false, slices.Clone(p.Adapters)
		for j := range p.Adapters {
			p.Adapters[j].LowRank = t.like(p.Adapters[j].LowRank)
			t.valueOf(p.Adapters[j].LowRank.Operand).small = true
		}
		trainable := t.isParameter(p.Weight) || len(p.Adapters) > 0
		t.valueOf(p.Dst.Operand).needsGradient = t.needsGradient(x) || trainable
		needed = needed || trainable
	}
	t.ops.Project(x, own, o)
	t.finish()
	if needed {
		t.rules = append(t.rules, func() { t.projectBackward(x, own) })
	}
	for i := range projections {
		if p := &projections[i]; p.Accumulate {
			p.Dst = t.Add(own[i].Dst, p.Dst)
		} else {
			p.Dst = own[i].Dst
		}
	}
}

// projectBackward adds the gradients that the projections give x in their order, each followed by its adapters.
func (t *Tape) projectBackward(x Tensor, projections []Projection) {
	var gradX Tensor
	for _, p := range projections {
		grad := t.gradient(p.Dst)
		if !grad.Exists() {
			continue
		}
		if t.needsGradient(x) {
			first := !gradX.Exists()
			if first {
				gradX = t.like(x)
			}
			t.inputGradient(gradX, grad, p.Weight, !first)
		}
		if t.isParameter(p.Weight) {
			t.addProduct(whole(t.gradient(p.Weight)), whole(grad).transposed(), whole(x), 1)
		}
		for _, a := range p.Adapters {
			t.addProduct(whole(t.gradient(a.B)), whole(grad).transposed(), whole(a.LowRank), a.Scale)
			gradLowRank := t.product(whole(grad), whole(a.B), a.Scale)
			t.addProduct(whole(t.gradient(a.A)), gradLowRank.transposed(), whole(x), 1)
			if gradX.Exists() {
				t.addProduct(whole(gradX), gradLowRank, whole(a.A), 1)
			}
		}
	}
	if gradX.Exists() {
		t.accumulate(x, gradX)
	}
}

// inputGradient computes dst = grad·w, or adds that to dst, for weights of any type.
func (t *Tape) inputGradient(dst, grad, w Tensor, add bool) {
	c := kernel.Command{
		Op: kernel.GemmGGUFBack, M: uint32(dst.Rows), N: uint32(dst.Cols), K: uint32(w.Rows),
		Dst: dst.Operand, A: grad.Operand, B: w.Operand,
	}
	if w.Type == kernel.F32 {
		c.Op = kernel.Gemm
	}
	if add {
		addToDst(&c)
	}
	if t.Kernels.Has(c.Op) {
		t.ops.Commands = append(t.ops.Commands, c)
	} else {
		t.matmulDequantized(c)
	}
}

// matmulDequantized gives the bits of the GemmGGUFBack c without that kernel. It dequantizes the rows of one chain at a
// time.
func (t *Tape) matmulDequantized(c kernel.Command) {
	for first := uint64(0); first < uint64(c.K); first += kernel.ChainLength {
		terms := min(kernel.ChainLength, uint64(c.K)-first)
		part := matmulPart(c, 0, uint64(c.M), first, terms)
		if part.B.Type != kernel.BF16 {
			rows := Tensor{part.B, int(terms), int(c.N)}
			part.B = t.ops.Gather(t.dequantizedTile(rows.Cols).Slice(0, rows.Rows), rows, t.chainRows()).Operand
		}
		add := part.Flags&kernel.Accumulate != 0
		part.Op, part.Flags = kernel.Gemm, 0
		if add {
			addToDst(&part)
		}
		t.ops.Commands = append(t.ops.Commands, part)
	}
}

// dequantizedTile returns memory for the rows of one chain. It is no value, so that an Arena has the same size for
// every version of the kernel table.
func (t *Tape) dequantizedTile(cols int) Tensor {
	i := slices.IndexFunc(t.tiles, func(tile Tensor) bool { return tile.Cols >= cols })
	if i < 0 {
		i, t.tiles = len(t.tiles), append(t.tiles, t.alloc.New(kernel.ChainLength, cols))
	}
	return t.tiles[i].Shaped(kernel.ChainLength, cols)
}

// chainRows returns the int32 numbers of the rows of one chain.
func (t *Tape) chainRows() Tensor {
	return t.constant("rows", kernel.ChainLength, func() []float32 {
		rows := make([]float32, kernel.ChainLength)
		for i := range rows {
			rows[i] = math.Float32frombits(uint32(i))
		}
		return rows
	}).As(kernel.I32)
}

// GroupedMatMul implements Ops for frozen weights. It needs kernel.GemmExperts.
func (t *Tape) GroupedMatMul(dst, x, w, which Tensor) Tensor {
	return t.derive(t.ops.GroupedMatMul(t.like(dst), x, w, which), t.needsGradient(x), func(grad Tensor) {
		gradX := t.like(x)
		c := t.ops.record(kernel.GemmExperts, gradX, grad, w)
		c.K, c.L, c.C = uint32(grad.Cols), uint32(w.Rows/grad.Cols), which.Operand
		t.accumulate(x, gradX)
	})
}
