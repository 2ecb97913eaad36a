package tensor

import (
	"math"
	mathbits "math/bits"

	"idlemesh/gpu/kernel"
)

// This file computes the gradients of the gated delta rule from its chunkwise form, so that nearly all the work is in
// batched matmuls, and only one state for each chunk is in memory.
//
// For one head, with normalized queries and keys, the decay a and the state S, a token computes
//
//	u = β·(v - a·Sᵀk),  S ← a·S + k·uᵀ,  o = Sᵀq.
//
// Let the rows of Q, K, V, U and O be the tokens of a chunk, and S the state before it. Let γ[i] be the product of the
// decays up to token i, Γ[i,j] the product of those after token j up to token i, and δ the last row of Γ. A vector in
// front of a matrix scales its rows, and ∘ multiplies elements. With A the part of Γ∘KKᵀ below the diagonal,
//
//	(I + βA)·U = β·(V - γK·S),  O = γQ·S + (Γ∘QKᵀ)·U,  next S = γ[last]·S + (δK)ᵀ·U.

// deltaChunk is the number of tokens in a chunk.
const deltaChunk = 64

// A chunkedDelta holds the terms of those equations. Each has a matrix for every head of every chunk.
type chunkedDelta struct {
	*Tape
	chunks, heads int

	q, k, v, beta        matrices
	gamma, delta         matrices // columns
	decays, chunkDecay   matrices // Γ and γ[last]
	gammaQ, gammaK       matrices
	deltaK               matrices
	qk, a                matrices // Γ∘QKᵀ and A
	inverse              matrices // (I + βA)⁻¹
	w                    matrices // the factor of S in U = (I + βA)⁻¹·βV - W·S
	u, states            matrices
	lower, strictlyLower matrices // triangles of ones
}

// deltaRuleGradients returns the gradients of the inputs of the delta rule over one sequence.
func (t *Tape) deltaRuleGradients(grad, qkv, logDecays, betas Tensor) (gradQKV, gradLogDecays, gradBetas Tensor) {
	rows, heads := grad.Rows, betas.Cols
	headDim, keyCols := grad.Cols/heads, (qkv.Cols-grad.Cols)/2
	d := &chunkedDelta{Tape: t, chunks: (rows + deltaChunk - 1) / deltaChunk, heads: heads}
	// RMSNorm gives a head the length sqrt(headDim), and the rule divides the queries by that once more.
	queryScale, keyScale := 1/float64(headDim), 1/math.Sqrt(float64(headDim))
	rawQ := d.padded(qkv, 0, keyCols).Reshape(headDim)
	rawK := d.padded(qkv, keyCols, keyCols).Reshape(headDim)
	d.q, d.k = d.normalize(rawQ, queryScale), d.normalize(rawK, keyScale)
	d.v = d.byChunk(d.padded(qkv, 2*keyCols, grad.Cols), headDim)
	d.beta = d.byChunk(d.padded(betas, 0, heads), 1)

	d.computeDecays(d.byChunk(d.padded(logDecays, 0, heads), 1))
	d.computeStates()
	g := d.gradients(d.byChunk(d.padded(grad, 0, grad.Cols), headDim))

	gradQKV = t.like(qkv)
	t.ops.setColumns(gradQKV, d.normalizeBackward(g.q, rawQ, queryScale).Reshape(keyCols), 0)
	t.ops.setColumns(gradQKV, d.normalizeBackward(g.k, rawK, keyScale).Reshape(keyCols), keyCols)
	t.ops.setColumns(gradQKV, d.byToken(g.v), 2*keyCols)
	return gradQKV, d.byToken(g.logDecay).Slice(0, rows), d.byToken(g.beta).Slice(0, rows)
}

// padded returns some columns of x, followed by zeros up to a whole number of chunks.
func (d *chunkedDelta) padded(x Tensor, first, cols int) Tensor {
	y := d.newValue(d.chunks*deltaChunk, cols)
	d.ops.CopyColumns(y.Slice(0, x.Rows), x, first)
	if x.Rows < y.Rows {
		d.ops.Zero(y.Slice(x.Rows, y.Rows-x.Rows))
	}
	return y
}

// byChunk turns padded rows whose heads have the given width into a matrix for each head of each chunk.
func (d *chunkedDelta) byChunk(x Tensor, width int) matrices {
	y := d.like(x)
	d.ops.SwapAxes(y, x, deltaChunk, x.elements()/(d.chunks*deltaChunk*width), width)
	return stack(y, deltaChunk, width)
}

// byToken is the inverse of byChunk.
func (d *chunkedDelta) byToken(m matrices) Tensor {
	heads := m.count / d.chunks
	y := d.newValue(d.chunks*deltaChunk, heads*m.cols)
	d.ops.SwapAxes(y, m.tensor(), heads, deltaChunk, m.cols)
	return y
}

// normalize returns the queries or keys of every value head, from a row for each of their own, fewer heads.
func (d *chunkedDelta) normalize(raw Tensor, scale float64) matrices {
	unit := d.byChunk(d.ops.RMSNorm(d.like(raw), raw, Tensor{}, kernel.DeltaEpsilon/float64(raw.Cols)), raw.Cols)
	perChunk := raw.elements() / d.chunks
	repeated := d.newMatrices(d.chunks, d.chunks*d.heads/unit.count, perChunk)
	d.evaluateInto(repeated, argX.Mul(kernel.Constant(float32(scale))), unit.reshape(1, perChunk))
	return repeated.reshape(deltaChunk, raw.Cols)
}

func (d *chunkedDelta) normalizeBackward(grad matrices, raw Tensor, scale float64) Tensor {
	sums := d.newValue(d.chunks, raw.elements()/d.chunks)
	d.ops.reduce(kernel.ReduceSum, sums, grad.tensor(), grad.tensor().elements()/raw.elements())
	d.ops.apply(argX.Mul(kernel.Constant(float32(scale))), sums, Tensor{}, Tensor{})
	gradUnit := d.byToken(stack(sums, deltaChunk, raw.Cols)).Reshape(raw.Cols)
	gradRaw, _ := d.rmsNormGradients(gradUnit, raw, Tensor{}, kernel.DeltaEpsilon/float64(raw.Cols))
	return gradRaw
}

// square returns a constant matrix with a row and a column for each token of a chunk.
func (d *chunkedDelta) square(name string, size int, isOne func(i, j int) bool) matrices {
	return stack(d.constant(name, size, func() []float32 {
		elements := make([]float32, deltaChunk*deltaChunk)
		for i := range elements {
			if isOne(i/deltaChunk, i%deltaChunk) {
				elements[i] = 1
			}
		}
		return elements
	}), deltaChunk, deltaChunk)
}

// computeDecays computes the products of the decays. Each is the exponential of its own sum, because a difference of
// two running sums would lose the small decays that follow a large one.
func (d *chunkedDelta) computeDecays(logDecay matrices) {
	d.lower = d.square("lower", 0, func(i, j int) bool { return i >= j })
	d.strictlyLower = d.square("strictly lower", 0, func(i, j int) bool { return i > j })
	exp := argX.Apply(kernel.Exp)

	d.decays = d.product(d.lower, d.times(logDecay, d.strictlyLower), 1)
	d.evaluateInto(d.decays, exp.Mul(argY), d.decays, d.lower)
	d.gamma = d.evaluate(exp, d.sumsFromTheLeft(logDecay))

	count := logDecay.count
	lastRows := d.decays.tensor().Reshape(deltaChunk * deltaChunk)
	delta := d.ops.CopyColumns(d.newValue(count, deltaChunk), lastRows, (deltaChunk-1)*deltaChunk)
	d.delta = stack(delta, deltaChunk, 1)
	d.chunkDecay = stack(d.ops.CopyColumns(d.newValue(count, 1), d.gamma.tensor().Reshape(deltaChunk), deltaChunk-1), 1, 1)
}

// sumsFromTheLeft returns the running sums of columns from their first element on.
func (d *chunkedDelta) sumsFromTheLeft(columns matrices) matrices {
	return d.product(columns.reshape(columns.count, deltaChunk), d.lower.transposed(), 1).reshape(deltaChunk, 1)
}

// sumsFromTheRight returns the running sums of columns from their last element on.
func (d *chunkedDelta) sumsFromTheRight(columns matrices) matrices {
	return d.product(columns.reshape(columns.count, deltaChunk), d.lower, 1).reshape(deltaChunk, 1)
}

// invert returns (I + n)⁻¹ for strictly lower triangular matrices. It doubles the size of the inverted blocks on the
// diagonal in each round. Unlike a power series, that stays accurate when the keys of a chunk are alike.
func (d *chunkedDelta) invert(n matrices) matrices {
	// corner selects the lower left quarter of each block on the diagonal whose size is 2^level.
	corner := func(level int) matrices {
		return d.square("corner", level, func(i, j int) bool { return i > j && mathbits.Len(uint(i^j)) == level })
	}
	identity := d.square("identity", 0, func(i, j int) bool { return i == j })
	inverse := d.evaluate(argX.Sub(argY.Mul(argZ)), identity, n, corner(1))
	for level := 2; 1<<level <= deltaChunk; level++ {
		correction := d.product(d.product(inverse, d.times(n, corner(level)), 1), inverse, 1)
		d.evaluateInto(inverse, argX.Sub(argY), inverse, correction)
	}
	return inverse
}

// chunk returns the matrices of all heads of one chunk.
func (d *chunkedDelta) chunk(m matrices, i int) matrices { return m.slice(i*d.heads, d.heads) }

// computeStates computes U, and the state before each chunk.
func (d *chunkedDelta) computeStates() {
	d.gammaQ, d.gammaK, d.deltaK = d.times(d.q, d.gamma), d.times(d.k, d.gamma), d.times(d.k, d.delta)
	d.qk = d.times(d.product(d.q, d.k.transposed(), 1), d.decays)
	d.a = d.evaluate(argX.Mul(argY).Mul(argZ), d.product(d.k, d.k.transposed(), 1), d.decays, d.strictlyLower)
	d.inverse = d.invert(d.times(d.a, d.beta))
	inverseBeta := d.times(d.inverse, d.beta.reshape(1, deltaChunk))
	d.w, d.u = d.product(inverseBeta, d.gammaK, 1), d.product(inverseBeta, d.v, 1)

	d.states = d.newMatrices(d.q.count, d.q.cols, d.q.cols)
	d.ops.Zero(d.chunk(d.states, 0).tensor())
	for i := 1; i < d.chunks; i++ {
		state := d.chunk(d.states, i)
		d.evaluateInto(state, argX.Mul(argY), d.chunk(d.states, i-1), d.chunk(d.chunkDecay, i-1))
		d.addProduct(state, d.chunk(d.deltaK, i-1).transposed(), d.chunk(d.u, i-1), 1)
		d.addProduct(d.chunk(d.u, i), d.chunk(d.w, i), state, -1)
	}
}

// stateGradients returns the gradients of U, and of the state after each chunk.
func (d *chunkedDelta) stateGradients(gradO matrices) (gradU, gradStates matrices) {
	gradU = d.product(d.qk.transposed(), gradO, 1)
	gradStates = d.newMatrices(d.q.count, d.q.cols, d.q.cols)
	d.ops.Zero(d.chunk(gradStates, d.chunks-1).tensor())
	for i := d.chunks - 1; i > 0; i-- {
		before := d.chunk(gradStates, i-1)
		d.evaluateInto(before, argX.Mul(argY), d.chunk(gradStates, i), d.chunk(d.chunkDecay, i))
		d.addProduct(before, d.chunk(d.gammaQ, i).transposed(), d.chunk(gradO, i), 1)
		d.addProduct(before, d.chunk(d.w, i).transposed(), d.chunk(gradU, i), -1)
		d.addProduct(d.chunk(gradU, i-1), d.chunk(d.deltaK, i-1), before, 1)
	}
	return gradU, gradStates
}

type deltaGradients struct{ q, k, v, beta, logDecay matrices }

// gradients returns the gradients of the inputs. It overwrites d.v.
func (d *chunkedDelta) gradients(gradO matrices) (g deltaGradients) {
	gradU, gradStates := d.stateGradients(gradO)

	// The first equation says that U = β·(V - γK·S - A·U).
	gradRight := d.product(d.inverse.transposed(), gradU, 1)
	d.addProduct(d.v, d.gammaK, d.states, -1)
	d.addProduct(d.v, d.a, d.u, -1)
	g.beta, g.v = d.rowDots(gradRight, d.v), d.times(gradRight, d.beta)

	gradA := d.product(g.v, d.u.transposed(), -1)
	gradQK := d.product(gradO, d.u.transposed(), 1)
	gradGammaQ := d.product(gradO, d.states.transposed(), 1)
	gradGammaK := d.product(g.v, d.states.transposed(), -1)
	gradDeltaK := d.product(d.u, gradStates.transposed(), 1)

	// The gradient of the logarithm of a factor is the product that it occurs in, times the gradient of that product.
	gradLogDecays := d.times(gradA, d.a)
	d.evaluateInto(gradLogDecays, argX.Add(argY.Mul(argZ)), gradLogDecays, gradQK, d.qk)
	gradLogGamma := d.evaluate(argX.Add(argY), d.rowDots(gradGammaQ, d.gammaQ), d.rowDots(gradGammaK, d.gammaK))
	gradLogDelta := d.rowDots(gradDeltaK, d.deltaK).reshape(1, deltaChunk)
	size := d.q.cols * d.q.cols
	gradLogChunkDecay := d.times(d.rowDots(gradStates.reshape(1, size), d.states.reshape(1, size)), d.chunkDecay)
	// The decay of token t is a factor of Γ[i,j] and δ[j] for j < t ≤ i, of γ[i] for t ≤ i, and always of γ[last].
	fromRows := d.product(d.lower.transposed(), gradLogDecays, 1)
	d.evaluateInto(fromRows, argX.Add(argY).Mul(argZ), fromRows, gradLogDelta, d.strictlyLower)
	g.logDecay = d.evaluate(argX.Add(argY).Add(argZ),
		d.reduceRows(kernel.ReduceSum, fromRows), d.sumsFromTheRight(gradLogGamma), gradLogChunkDecay)

	// From here on, gradQK and gradA are the gradients of QKᵀ and KKᵀ.
	d.evaluateInto(gradQK, argX.Mul(argY), gradQK, d.decays)
	d.evaluateInto(gradA, argX.Mul(argY).Mul(argZ), gradA, d.decays, d.strictlyLower)
	g.q = d.evaluateInto(gradGammaQ, argX.Mul(argY), gradGammaQ, d.gamma)
	d.addProduct(g.q, gradQK, d.k, 1)
	g.k = d.evaluateInto(gradGammaK, argX.Mul(argY), gradGammaK, d.gamma)
	d.evaluateInto(g.k, argX.Add(argY.Mul(argZ)), g.k, gradDeltaK, d.delta)
	d.addProduct(g.k, gradQK.transposed(), d.q, 1)
	d.addProduct(g.k, gradA, d.k, 1)
	d.addProduct(g.k, gradA.transposed(), d.k, 1)
	return g
}
