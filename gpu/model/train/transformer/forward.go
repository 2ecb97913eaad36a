package transformer

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

func (n *Network) record(c kernel.Command) { n.cmds = append(n.cmds, c) }

// tokens returns the input tokens of sequence i of the batch. The sequence's targets follow the tokens in the same
// buffer.
func (n *Network) tokens(i int) kernel.Operand {
	return kernel.Operand{Buffer: n.ids, Type: kernel.I32, Offset: uint64(8 * i * n.length)}
}

// targets returns the targets of sequence i, from the first that counts towards the loss.
func (n *Network) targets(i int) kernel.Operand {
	return row(n.tokens(i), n.length+n.firstTarget[i], 1)
}

// row returns the location of row i in a matrix of 4-byte elements.
func row(o kernel.Operand, i, columns int) kernel.Operand {
	o.Offset += 4 * uint64(i) * uint64(columns)
	return o
}

// forward computes the logits and the loss of sequence i, which has t tokens.
func (n *Network) forward(i, t int) {
	m := uint32(t)
	x := n.last
	if len(n.layers) > 0 {
		x = n.layers[0].in
	}
	n.record(kernel.Command{
		Op: kernel.GetRows, M: m, N: uint32(n.Dim), K: uint32(n.Vocab), Dst: x, A: n.embedding.Value, B: n.tokens(i),
	})
	for l := range n.layers {
		out := n.last
		if l+1 < len(n.layers) {
			out = n.layers[l+1].in
		}
		n.selfAttention(&n.layers[l], m)
		n.feedForward(&n.layers[l], m, out)
	}
	n.rmsNorm(n.final, n.last, n.norm, m)
	m -= uint32(n.firstTarget[i]) // The tokens of the prompt need no logits.
	n.linear(n.logits, row(n.final, n.firstTarget[i], n.Dim), &n.lmHead, m)
	n.record(kernel.Command{
		Op: kernel.CrossEntropy, M: m, N: uint32(n.Vocab), Dst: at(n.losses, 0), A: n.logits, B: n.targets(i),
	})
	n.record(kernel.Command{
		Op: kernel.Reduce, M: 1, N: m, K: 1, Dst: at(n.losses, uint64(4*(n.length+i))), A: at(n.losses, 0),
		Params: [10]uint32{kernel.SumOf},
	})
}

// splitQKV returns the queries, keys and values of m tokens within o.
func (n *Network) splitQKV(o kernel.Operand, m uint32) (q, k, v kernel.Operand) {
	q, k, v = o, o, o
	k.Offset += uint64(4 * int(m) * n.Heads * n.Head)
	v.Offset = k.Offset + uint64(4*int(m)*n.KVHeads*n.Head)
	return q, k, v
}

// selfAttention computes the attention sublayer, from l.in to l.afterAttn.
func (n *Network) selfAttention(l *layer, m uint32) {
	n.rmsNorm(l.normed, l.in, l.normAtt, m)
	q, k, v := n.splitQKV(l.qkv, m)
	n.projectHeads(q, l.rawQ, l.normed, &l.q, l.normQ, m)
	n.projectHeads(k, l.rawK, l.normed, &l.k, l.normK, m)
	n.linear(v, l.normed, &l.v, m)
	n.applyRoPE(q, m, n.Heads, 0)
	n.applyRoPE(k, m, n.KVHeads, 0)
	c := n.attentionShape(m)
	c.Op, c.Dst, c.A, c.B, c.C = kernel.Attention, l.attended, q, k, v
	n.record(c)
	n.linear(l.afterAttn, l.attended, &l.o, m)
	n.addTo(l.afterAttn, l.in, m*uint32(n.Dim))
}

// projectHeads computes queries or keys, and applies the QK norm if the model has one.
func (n *Network) projectHeads(dst, raw, x kernel.Operand, w *matrix, norm weights.Weight, m uint32) {
	if norm.Value == (kernel.Operand{}) {
		n.linear(dst, x, w, m)
		return
	}
	n.linear(raw, x, w, m)
	n.record(kernel.Command{
		Op: kernel.RMSNorm, M: m * w.out / uint32(n.Head), N: uint32(n.Head), Dst: dst, A: raw, B: norm.Value,
		Params: [10]uint32{bits(n.Epsilon)},
	})
}

// attentionShape returns the command fields that the forward and backward attention kernels share.
func (n *Network) attentionShape(m uint32) kernel.Command {
	return kernel.Command{
		Flags: kernel.Causal, M: m, N: uint32(n.Heads), K: uint32(n.Head), L: uint32(n.KVHeads),
		Params: [10]uint32{0, m},
	}
}

// feedForward computes the feed-forward sublayer, from l.afterAttn to out.
func (n *Network) feedForward(l *layer, m uint32, out kernel.Operand) {
	n.rmsNorm(l.ffnNormed, l.afterAttn, l.normFFN, m)
	n.linear(l.g, l.ffnNormed, &l.gate, m)
	n.linear(l.u, l.ffnNormed, &l.up, m)
	n.record(kernel.Command{Op: kernel.SwiGLU, M: m, N: uint32(n.Hidden), Dst: l.product, A: l.g, B: l.u})
	n.linear(out, l.product, &l.down, m)
	n.addTo(out, l.afterAttn, m*uint32(n.Dim))
}

func (n *Network) rmsNorm(dst, src kernel.Operand, w weights.Weight, m uint32) {
	n.record(kernel.Command{
		Op: kernel.RMSNorm, M: m, N: uint32(n.Dim), Dst: dst, A: src, B: w.Value, Params: [10]uint32{bits(n.Epsilon)},
	})
}

// applyRoPE rotates the heads of x. With kernel.Back it applies the inverse rotation, for gradients.
func (n *Network) applyRoPE(x kernel.Operand, m uint32, heads int, back uint16) {
	if n.Halves {
		back |= kernel.Halves
	}
	n.record(kernel.Command{
		Op: kernel.RoPE, Flags: back, M: m, N: uint32(heads), K: uint32(n.Head), Dst: x, A: x, B: at(n.ropeFreqs, 0),
	})
}

// linear computes dst = x·wᵀ for m rows, including the LoRA adapter if there is one.
func (n *Network) linear(dst, x kernel.Operand, w *matrix, m uint32) {
	c := kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB, N: w.out, K: w.in, B: w.Value, C: w.bias}
	if w.Value.Type != kernel.F32 {
		c.Op, c.Flags = kernel.GemmGGUF, kernel.Chain
	}
	// With a large vocabulary, the LM head for a whole sequence would exceed the FLOP limit of a command list.
	rows := int(max(1, min(kernel.MaxFLOP/(2*uint64(w.in)*uint64(w.out)), uint64(m))))
	for first := 0; first < int(m); first += rows {
		c.M, c.Dst, c.A = uint32(min(rows, int(m)-first)), row(dst, first, int(w.out)), row(x, first, int(w.in))
		n.record(c)
	}
	if w.lowRank != (kernel.Operand{}) {
		rank, scale := uint32(n.lora.Rank), bits(n.lora.scale())
		n.record(kernel.Command{
			Op: kernel.Gemm, Flags: kernel.TransB, M: m, N: rank, K: w.in, Dst: w.lowRank, A: x, B: w.loraA.Value,
		})
		n.record(kernel.Command{
			Op: kernel.Gemm, Flags: kernel.TransB, M: m, N: w.out, K: rank, Dst: dst, A: w.lowRank, B: w.loraB.Value,
			Params: [10]uint32{6: scale, 7: bits(1)},
		})
	}
}

func (n *Network) addTo(dst, more kernel.Operand, words uint32) {
	n.record(kernel.Command{Op: kernel.Add, M: 1, N: words, Dst: dst, A: dst, B: more})
}
