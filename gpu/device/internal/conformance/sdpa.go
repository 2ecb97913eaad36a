package conformance

import (
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// sdpaCases returns cases of sdpa and sdpa_back with each axis of a mask, and with two causal blocks.
func sdpaCases() (all []testCase) {
	const masked, causal = kernel.Masked, kernel.Causal
	for _, s := range []selftest.SDPA{
		{Sequences: 1, Tokens: 1, Heads: 1, KVHeads: 1, Dim: 1, Rows: 1},
		{Sequences: 2, Tokens: 5, Heads: 2, KVHeads: 2, Dim: 3, Rows: 7, Flags: masked | kernel.MaskBySequence},
		{Sequences: 1, Tokens: 5, Heads: 4, KVHeads: 2, Dim: 3, Rows: 3, Flags: masked | kernel.MaskByHead | causal},
		{Sequences: 2, Tokens: 3, Heads: 1, KVHeads: 1, Dim: 9, Rows: 16, Flags: masked | kernel.MaskByToken},
		{Sequences: 1, Tokens: 131, Heads: 1, KVHeads: 1, Dim: 2, Rows: 133, Flags: causal},
		{Sequences: 1, Tokens: 3, Heads: 2, KVHeads: 1, Dim: 66, Rows: 5, Flags: kernel.HalfScores},
	} {
		all = append(all, sdpaPair(s)...)
	}
	return all
}

// sdpaCommands returns commands whose sizes cross the edges of a patch and of a chain, and whose tiles start and end
// within the heads of one KV head.
func sdpaCommands() []kernel.Command {
	const fullMask = kernel.Masked | kernel.MaskBySequence | kernel.MaskByHead | kernel.MaskByToken
	return slices.Concat(
		selftest.SDPA{Sequences: 1, Tokens: 3, Heads: 1, KVHeads: 1, Dim: 67, Rows: 390, Dropout: 0.5}.Commands(),
		selftest.SDPA{Sequences: 2, Tokens: 3, Heads: 2, KVHeads: 1, Dim: 67, Rows: 9, Flags: kernel.HalfScores}.Commands(),
		selftest.SDPA{
			Sequences: 2, Tokens: 130, Heads: 4, KVHeads: 2, Dim: 3, Rows: 130, Flags: kernel.Causal | fullMask, Skipped: 3,
		}.Commands())
}

// An sdpaReference computes attention and its gradients in float64, one query at a time.
type sdpaReference struct {
	selftest.SDPA
	scale             float64
	q, kv, gradOut    []float64
	out, gradQ, grads []approx // grads has the layout of kv
}

// sdpaPair returns the cases of both passes, without dropout. The first row of a mask hides every key.
func sdpaPair(s selftest.SDPA) []testCase {
	commands := s.Commands()
	c, rows := &commands[0], int(s.Rows)
	queries := int(s.Sequences * s.Tokens * s.Heads * s.Dim)
	before := numbers(221, queries+int(2*s.Sequences*s.Rows*s.KVHeads*s.Dim))
	r := sdpaReference{
		SDPA: s, scale: float64(math.Float32frombits(c.Params[kernel.SDPAScale])),
		q: numbers(222, queries), kv: numbers(223, len(before)-queries), gradOut: numbers(224, queries),
		out: make([]approx, queries), gradQ: make([]approx, queries),
	}
	for _, old := range before[queries:] {
		r.grads = append(r.grads, approx{old, math.Abs(old)})
	}
	sequences, heads, tokens := c.SDPAMaskShape()
	mask, b := make([]float64, rows), r.kv
	if s.Flags&kernel.Masked != 0 {
		mask = numbers(225, int(sequences*heads*tokens)*rows)
		copy(mask, slices.Repeat([]float64{math.Inf(-1)}, rows+1))
		b = slices.Concat(r.kv, mask)
	}
	for i := range s.Sequences * s.Tokens * s.Heads {
		sequence, token, head := uint64(i/s.Heads/s.Tokens), uint64(i/s.Heads%s.Tokens), uint64(i%s.Heads)
		own := mask[int((sequence%sequences*heads+head%heads)*tokens+token%tokens)*rows:][:rows]
		if s.Flags&kernel.Causal != 0 {
			own = own[:min(rows, int(token)+1)]
		}
		key := uint32(sequence)*s.Rows*s.KVHeads + uint32(head)/(s.Heads/s.KVHeads)
		r.attend(int(i*s.Dim), int(key*s.Dim), own)
	}
	name := fmt.Sprint(s)
	return []testCase{
		{name: name, c: commands[0], in: [4][]uint32{words(before[:queries]), words(r.q), words(b)}, want: r.out},
		{name: name, c: commands[1], in: [4][]uint32{words(before), words(r.q), words(b), words(r.gradOut)},
			want: slices.Concat(r.gradQ, r.grads)},
	}
}

// factors returns the first head of v as a sum over that head sees it.
func (r *sdpaReference) factors(v []float64) []float64 {
	if r.Flags&kernel.HalfScores == 0 {
		return v[:r.Dim]
	}
	return rounded(kernel.GemmHalf, int(r.Dim), false, func(i int) float64 { return v[i] })
}

// attend adds the terms of the query at one position, which sees a key for each element of its mask.
func (r *sdpaReference) attend(query, firstKey int, mask []float64) {
	dim, stride, values := int(r.Dim), int(r.KVHeads*r.Dim), len(r.kv)/2
	addTerm := func(sum *approx, x approx, factor float64) {
		*sum = approx{sum.v + x.v*factor, sum.size + x.size*math.Abs(factor)}
	}
	weights, gradWeights := make([]float64, len(mask)), make([]approx, len(mask))
	var total float64
	q, gradOut := r.factors(r.q[query:]), r.factors(r.gradOut[query:])
	for row, score := range mask {
		key, value := r.factors(r.kv[firstKey+row*stride:]), r.factors(r.kv[values+firstKey+row*stride:])
		for d, grad := range gradOut {
			score += r.scale * q[d] * key[d]
			addTerm(&gradWeights[row], approx{grad, math.Abs(grad)}, value[d])
		}
		weights[row] = math.Exp(score)
		total += weights[row]
	}
	if total == 0 {
		return
	}
	var mean approx
	for row := range weights {
		weights[row] /= total
		addTerm(&mean, gradWeights[row], weights[row])
	}
	for row, p := range weights {
		centred := approx{gradWeights[row].v - mean.v, gradWeights[row].size + mean.size}
		for d := range dim {
			key := firstKey + row*stride + d
			addTerm(&r.out[query+d], approx{p, p}, r.kv[values+key])
			addTerm(&r.gradQ[query+d], centred, r.scale*p*r.kv[key])
			addTerm(&r.grads[key], centred, r.scale*p*r.q[query+d])
			addTerm(&r.grads[values+key], approx{p, p}, r.gradOut[query+d])
		}
	}
}
