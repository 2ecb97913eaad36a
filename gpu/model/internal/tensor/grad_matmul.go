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
	t.projectForward(x, own, o)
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

// adaptersFirst reports whether the adapters write a result and the weights' product adds to it. That product reads
// the result while it computes, whereas an adapter's would wait for memory. Float32 keeps the other order, because that
// determines its bits.
func (t *Tape) adaptersFirst() bool { return t.Precision != kernel.Float32Precision }

// projectForward records projections whose results are new values.
func (t *Tape) projectForward(x Tensor, projections []Projection, o ProjectOptions) {
	o.Precision = t.Precision
	if !t.adaptersFirst() {
		t.ops.Project(x, projections, o)
		return
	}
	for _, p := range projections {
		for _, a := range p.Adapters {
			t.ops.toLowRank(x, a)
		}
	}
	// In this order, a GPU can fuse an adapter's second matmul into the int8 matmul after it, and still quantizes x
	// only once.
	for _, p := range projections {
		for _, a := range p.Adapters {
			t.ops.fromLowRank(p.Dst, a, p.Accumulate)
			p.Accumulate = true
		}
		p.Adapters = nil
		t.ops.Project(x, []Projection{p}, o)
	}
}

// projectBackward adds the gradients that the projections and their adapters give x, in the order of the projections.
func (t *Tape) projectBackward(x Tensor, projections []Projection) {
	var gradX Tensor
	// nextTerm reports whether a product must add to gradX, which the first one creates.
	nextTerm := func() (add bool) {
		if add = gradX.Exists(); !add {
			gradX = t.like(x)
		}
		return add
	}
	throughWeights := func(grad, w Tensor) {
		if t.needsGradient(x) {
			add := nextTerm()
			t.inputGradient(gradX, grad, w, add)
		}
		if t.isParameter(w) {
			t.addWeightGradient(w, grad, x)
		}
	}
	for _, p := range projections {
		grad := t.gradient(p.Dst)
		if !grad.Exists() {
			continue
		}
		if !t.adaptersFirst() {
			throughWeights(grad, p.Weight)
		}
		for _, a := range p.Adapters {
			t.addProduct(whole(t.gradient(a.B)), whole(grad).transposed(), whole(a.LowRank), a.Scale)
			gradLowRank := t.product(whole(grad), whole(a.B), a.Scale)
			t.addProduct(whole(t.gradient(a.A)), gradLowRank.transposed(), whole(x), 1)
			if !t.needsGradient(x) {
				continue
			}
			if nextTerm() {
				t.addProduct(whole(gradX), gradLowRank, whole(a.A), 1)
			} else {
				t.setProduct(whole(gradX), gradLowRank, whole(a.A), 1)
			}
		}
		if t.adaptersFirst() {
			throughWeights(grad, p.Weight)
		}
	}
	if gradX.Exists() {
		t.accumulate(x, gradX)
	}
}

// addWeightGradient adds gradᵀ·x to the gradient of the parameter w.
func (t *Tape) addWeightGradient(w, grad, x Tensor) {
	t.setProduct(whole(t.gradient(w)), whole(grad).transposed(), whole(x), 1)
	c := t.ops.last()
	if takesInt8(c, t.Precision) {
		c.Op = kernel.GemmRotated
	}
	addToDst(c)
}

// inputGradient computes dst = grad·w, or adds that to dst, for weights of any type.
func (t *Tape) inputGradient(dst, grad, w Tensor, add bool) {
	c := kernel.Command{
		Op: kernel.GemmGGUFBack, M: uint32(dst.Rows), N: uint32(dst.Cols), K: uint32(w.Rows),
		Dst: dst.Operand, A: grad.Operand, B: w.Operand,
	}
	if takesInt8(&c, t.Precision) {
		c.Op = kernel.GemmRotated
	} else if w.Type == kernel.F32 {
		c.Op = kernel.Gemm
	}
	if add {
		addToDst(&c)
	}
	if c.Op != kernel.GemmGGUFBack || t.Kernels.Has(c.Op) {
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
