package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

const (
	// productBlock is the length of the blocks into which a matmul's long inner axis is split.
	productBlock = 4096
	// gramBlock is the most rows in a strip of a symmetric product.
	gramBlock = 256
	// flopPerElement is the arithmetic that takes a device as long as a pass over one element in memory.
	flopPerElement = 64
)

// MatMul multiplies the matrices in the last two axes, and broadcasts over the others. Both tensors are F32, F64 or
// I64.
func (t *Tensor) MatMul(u *Tensor) *Tensor {
	left, right := len(t.Shape())-2, len(u.Shape())-2
	rows, depth, columns := t.Shape()[left], u.Shape()[right], u.Shape()[right+1]
	shape := append(array.Broadcast(t.Shape()[:left], u.Shape()[:right]), rows, columns)
	switch {
	case depth == 0:
		return t.graph.Zeros(t.dtype, shape...)
	case t.dtype == kernel.F64 && left+right == 0 && columns == 1 && depth <= kernel.MaxTerms:
		return t.MatVec(u.Reshape(depth)).Reshape(shape...)
	case t.dtype == kernel.F64 && left+right == 0 && rows == 1 && depth <= kernel.MaxTerms:
		return u.swap(0, 1).MatVec(t.Reshape(depth)).Reshape(shape...)
	case rows*columns == 1 && depth > productBlock: // A matmul would add these products on one core, without vectors.
		return t.Combine(kernel.Times, u.swap(right, right+1)).Reduce(kernel.Plus, len(shape)-1, t.dtype)
	case depth > 2*productBlock && rows*columns <= productBlock:
		return t.matMulInBlocks(u, shape)
	case depth > kernel.MaxTerms && t.dtype != kernel.F32:
		first := t.Range(left+1, 0, depth/2).MatMul(u.Range(right, 0, depth/2))
		return first.add(t.Range(left+1, depth/2, depth).MatMul(u.Range(right, depth/2, depth)))
	case columns <= shortAxis && rows > shortAxis && (left+right == 0 || columns == 1 && left == right):
		// The result gets the layout of shortAxesFirst.
		return u.swap(right, right+1).product(t.swap(left, left+1)).swap(len(shape)-2, len(shape)-1)
	}
	return t.product(u)
}

// product is MatMul for a row-major result, and an inner axis that one command takes.
func (t *Tensor) product(u *Tensor) *Tensor {
	left, right := len(t.Shape())-2, len(u.Shape())-2
	shape := append(array.Broadcast(t.Shape()[:left], u.Shape()[:right]), t.shape[left], u.shape[right+1])
	work := array.Count(shape) * (1 + 2*u.shape[right]/flopPerElement)
	return t.graph.computeHeavy(t.dtype, shape, work, func(g *Graph, in []*value) *value {
		a, b := in[0], in[1]
		if len(shape) == 2 && shape[0] > gramBlock && a.shape[1] >= gramBlock && a.isTransposeOf(b) {
			out := g.empty(a.dtype(), shape)
			g.gram(out, a)
			return out
		}
		return g.product(a, b, shape)
	}, t, u)
}

func (g *Graph) product(a, b *value, shape []int) *value {
	if a.dtype() == kernel.F32 {
		return g.fromMachine(g.machine.MatMul(a.forMachine(), b.forMachine(), machine.Epilogue{}))
	}
	out := g.empty(a.dtype(), shape)
	g.multiplyBatches(out, a, b)
	return out
}

func (v *value) isTransposeOf(w *value) bool {
	swapped := w.transpose(layout{1, 0})
	return v.offset == w.offset && v.isAlike(swapped)
}

// gram computes a·aᵀ in strips of rows that end at the diagonal, and mirrors them. That saves up to half of the
// arithmetic, and gives the same bits.
func (g *Graph) gram(out, a *value) {
	n := a.shape[0]
	strips := (n-1)/gramBlock + 1
	for i := range strips {
		mark, start, end := g.machine.Mark(), i*n/strips, (i+1)*n/strips
		rows, columns, left := Stride{start, end - start, 1}, Stride{0, end, 1}, Stride{0, start, 1}
		strip := g.product(a.slice(0, rows), a.slice(0, columns).transpose(layout{1, 0}), []int{end - start, end})
		g.store(out.slice(0, rows, columns), strip)
		if start > 0 {
			g.store(out.slice(0, left, rows), strip.slice(1, left).transpose(layout{1, 0}))
		}
		g.machine.Collect(mark)
	}
}

// multiplyBatches gives array_gemm the innermost of the axes before the matrices, and loops over the others.
func (g *Graph) multiplyBatches(out, a, b *value) {
	rank := len(out.shape)
	stridesOf := func(v *value) (strides []int) {
		for axis := range rank {
			strides = append(strides, v.strideIn(rank, axis))
		}
		return strides
	}
	ofA, ofB := stridesOf(a), stridesOf(b)
	rows, depth, columns := out.shape[rank-2], a.shape[len(a.shape)-1], out.shape[rank-1]
	batches, strides := array.Coalesce(out.shape[:rank-2], ofA, ofB)
	last := len(batches) - 1
	for i, index := range array.Indices(batches[:last]) {
		shape := []int{batches[last], rows, columns}
		x := a.view([]int{shape[0], rows, depth}, []int{strides[0][last], ofA[rank-2], ofA[rank-1]},
			array.Offset(index, strides[0]))
		y := b.view([]int{shape[0], depth, columns}, []int{strides[1][last], ofB[rank-2], ofB[rank-1]},
			array.Offset(index, strides[1]))
		g.multiply(out.window(i*array.Count(shape), shape), x, y)
	}
}

// multiply queues the products of matrices with one batch axis. It divides the batch or the rows if they cost too much
// for one command.
func (g *Graph) multiply(out, a, b *value) {
	batch, rows, depth, columns := out.shape[0], out.shape[1], a.shape[2], out.shape[2]
	if batch > 1 && b.strideIn(3, 0) == 0 { // One large matrix is faster than many small ones.
		if tall := a.reshaped([]int{1, batch * rows, depth}); tall != nil {
			g.multiply(out.window(0, []int{1, batch * rows, columns}), tall, b.slice(0, Stride{0, 1, 1}))
			return
		}
	}
	c := kernel.Command{
		Op: kernel.ArrayGemm, Dst: out.operand(), A: a.operand(), B: b.operand(),
		M: uint32(rows), N: uint32(columns), K: uint32(depth), L: uint32(batch),
	}
	for axis := range 3 {
		c.Params[kernel.ArrayGemmStridesA+axis] = uint32(a.strideIn(3, axis))
		c.Params[kernel.ArrayGemmStridesB+axis] = uint32(b.strideIn(3, axis))
	}
	cost := g.checker.Cost(&c)
	axis := slices.IndexFunc(out.shape[:2], func(n int) bool { return n > 1 })
	if cost.FLOP <= kernel.MaxFLOP && cost.Bytes <= kernel.MaxBytes || axis < 0 {
		g.machine.Queue(&c, cost)
		return
	}
	n := out.shape[axis]
	for _, half := range []Stride{{0, n / 2, 1}, {n / 2, n - n/2, 1}} {
		if axis == 0 {
			g.multiply(out.slice(0, half), a.slice(0, half), b.slice(0, half))
		} else {
			g.multiply(out.slice(1, half), a.slice(1, half), b)
		}
	}
}

// MatVec returns the product of t, a matrix or a vector, with the vector u. As in NumPy, a vector adds no axis to the
// result.
func (t *Tensor) MatVec(u *Tensor) *Tensor {
	shape, depth := t.shape[:len(t.shape)-1], u.len
	rows := array.Count(shape)
	longest := [...]int{kernel.F32: productBlock, kernel.I64: 0, kernel.F64: kernel.MaxTerms}[t.dtype]
	if depth == 0 || depth > longest {
		return t.Reshape(rows, depth).MatMul(u.Reshape(depth, 1)).Reshape(shape...)
	}
	return t.graph.computeHeavy(t.dtype, shape, t.len, func(g *Graph, in []*value) *value {
		matrix, vector := in[0].reshaped([]int{rows, depth}), g.packed(in[1])
		if matrix.dtype() == kernel.F32 {
			return g.fromMachine(g.machine.MatVec(matrix.forMachine(), vector.forMachine(), shape))
		}
		out := g.empty(kernel.F64, shape)
		g.inLayout(matrix, 1, func(x *value, axis int) *value {
			c := along(kernel.ArrayReduce, x.shape, axis)
			c.Params[kernel.ArrayFunction] = kernel.Plus
			g.launch(c, out, x, vector)
			return x
		})
		return out
	}, t, u)
}

// matMulInBlocks computes a small product with a long inner axis as a batch of partial products (split-K).
func (t *Tensor) matMulInBlocks(u *Tensor, shape []int) *Tensor {
	left, right := len(t.Shape())-1, len(u.Shape())-2
	depth := t.Shape()[left]
	partial := t.inBlocks(left, productBlock).swap(left-1, left).MatMul(u.inBlocks(right, productBlock))
	product := partial.Reduce(kernel.Plus, len(shape)-2, t.dtype).Reshape(shape...)
	if start := depth - depth%productBlock; start < depth {
		return product.add(t.Range(left, start, depth).MatMul(u.Range(right, start, depth)))
	}
	return product
}
