package roofline

import (
	"math"

	"idlemesh/gpu/kernel"
)

// sdpaWork covers the three kernels of SDPA and SDPABack, each of which has the Q[1] tiles from tile Q[0]. Their
// products pay for whole patches, and take at least as long as the SM with the longest sum over rows.
func sdpaWork(name string, c Call) (work, bool) {
	const lines, columns = 128, 64 // of a patch
	cmd, k := c.command(), float64(c.K)
	if cmd.Op != kernel.SDPA && cmd.Op != kernel.SDPABack {
		return work{}, false
	}
	padded := func(n, unit float64) float64 { return math.Ceil(n/unit) * unit }
	var scores, paddedScores, queryBytes, keyBytes float64
	rowsRead := map[[2]uint64]uint64{} // by sequence and KV head
	for i := range uint64(c.Q[1]) {
		t := cmd.SDPATile(uint64(c.Q[0]) + i)
		scores += float64(t.Tokens * t.Rows)
		paddedScores += kernel.SDPABlock * padded(float64(t.Rows), lines)
		queryBytes += 4 * float64(t.Tokens) * k
		rowsRead[[2]uint64{t.Sequence, t.Head / uint64(c.N/c.L)}] = t.Rows
	}
	for _, rows := range rowsRead {
		keyBytes += 4 * float64(rows) * k
	}
	ofScores := work{paddedScores * k, queryBytes + keyBytes}
	ofSums := work{paddedScores * padded(k, columns), queryBytes + keyBytes}
	matmuls := 2.0
	if cmd.Op == kernel.SDPABack {
		ofGradient := work{ofSums.products, queryBytes + 2*keyBytes} // It reads and writes the gradient.
		ofScores = ofScores.plus(ofScores)
		ofSums = ofSums.plus(ofGradient).plus(ofGradient)
		matmuls = 5
	}
	ofSums.products = max(ofSums.products, SMs*lines*columns*float64(c.Q[2]))

	cmd.Params[kernel.SDPAFirstTile], cmd.Params[kernel.SDPATiles] = c.Q[0], c.Q[1]
	ofSoftmax := work{products: float64(new(kernel.Checker).Cost(&cmd).FLOP)/2 - matmuls*scores*k}
	if cmd.Flags&kernel.Masked != 0 {
		sequences, heads, tokens := cmd.SDPAMaskShape()
		ofSoftmax.bytes = 4 * min(scores, float64(sequences*heads*tokens)*float64(c.Q[2]))
	}
	return map[string]work{"sdpa_scores": ofScores, "sdpa_softmax": ofSoftmax, "sdpa_sums": ofSums}[name], true
}
