package cpu

import (
	"slices"

	"idlemesh/gpu/kernel"
)

func (o *call) causalConv() {
	m, n, taps := int(o.c.M), int(o.c.N), int(o.c.K)
	o.forSpans(m*n, 2*taps+20, func(o *call, lo, hi int) {
		for n := int(o.c.N); lo < hi; lo += n - lo%n {
			o.convolveColumns(lo/n, lo%n, min(n, lo%n+hi-lo))
		}
	})
	for j := range taps - 1 {
		copy(frow(o.d, j, n), o.convInput(m+j))
	}
}

// convInput returns row i of the state, continued by the rows of A.
func (o *call) convInput(i int) []float32 {
	if past := int(o.c.K) - 1; i >= past {
		return frow(o.a, i-past, int(o.c.N))
	}
	return frow(o.d, i, int(o.c.N))
}

func (o *call) convolveColumns(i, lo, hi int) {
	dst := frow(o.dst, i, int(o.c.N))[lo:hi]
	clear(dst)
	for j := range int(o.c.K) {
		o.fma(dst, frow(o.b, j, int(o.c.N))[lo:hi], o.convInput(i + j)[lo:hi], dst)
	}
	o.apply(kernel.SwishOf, dst, dst, 0, 0)
}

// deltaRule runs all tokens through one head, whose state stays in the cache meanwhile.
func (o *call) deltaRule(head int) {
	heads, dim, keyHeads := int(o.c.N), int(o.c.K), int(o.c.L)
	state, gates := frow(o.d, head, dim*dim), floats(o.b)
	inverseLength := func(v []float32) float32 { return 1 / sqrt(o.dot(v, v)+kernel.DeltaEpsilon) }
	var out []float32
	for i := range int(o.c.M) {
		in := row(o.a, i, (2*keyHeads+heads)*dim)
		q, k, v := frow(in, head%keyHeads, dim), frow(in, keyHeads+head%keyHeads, dim), frow(in, 2*keyHeads+head, dim)
		decay := gates[i*heads+head]
		beta := gates[int(o.c.Params[kernel.DeltaRuleBetaIndex])+i*heads+head]
		norm := inverseLength(k)
		out = frow(o.dst, i*heads+head, dim)
		o.weightedSum(out, k, state, dim)
		o.scale(out, out, nil, -float32(decay*norm))
		o.add(out, out, v)
		o.scale(out, out, nil, beta*norm)
		o.updateState(state, out, k, q, decay)
		o.scale(out, out, nil, inverseLength(q)/sqrt(float32(dim)))
	}
	if slices.ContainsFunc(out, func(v float32) bool { return v != v }) { // A NaN in the state always reaches the output.
		o.scale(state, state, nil, 1)
	}
}

// updateState computes state = decay·state + k·deltaᵀ, and then replaces delta with qᵀ·state.
func (o *call) updateState(state, delta, k, q []float32, decay float32) {
	if o.updateStateSIMD(state, delta, k, q, decay) {
		return
	}
	var sums [kernel.MaxDeltaHead]float32
	for d := range k {
		s := state[d*len(delta):][:len(delta)]
		for j, v := range delta {
			s[j] = fma(k[d], v, float32(decay*s[j]))
			sums[j] = fma(q[d], s[j], sums[j])
		}
	}
	copy(delta, sums[:])
}
