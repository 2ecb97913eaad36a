package transformer

import (
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
)

// widths returns the columns of the queries, keys and values of one token.
func (n *Network) widths(l *layer) [3]int {
	return [3]int{n.Heads * l.Head, l.KVHeads * l.Head, l.KVHeads * l.Head}
}

// largestLayer returns a layer without weights whose sizes bound those of every other.
func (n *Network) largestLayer() *layer {
	return &layer{Sizes: arch.Sizes{Head: n.Head, KVHeads: n.KVHeads, Hidden: n.Hidden}}
}

// splitQKV returns the queries, keys and values of m tokens within o.
func (n *Network) splitQKV(l *layer, o kernel.Operand, m int) [3]kernel.Operand {
	w := n.widths(l)
	return [3]kernel.Operand{o, row(o, m, w[0]), row(o, m, w[0]+w[1])}
}

// storedQKV returns where a layer keeps a bucket's queries, keys and values.
func (n *Network) storedQKV(l *layer, b *bucket) kernel.Operand {
	return row(l.qkv, b.firstSlot, (n.Heads+2*l.KVHeads)*l.Head)
}

// attentionCommand returns a forward or backward command for a bucket, without its operands.
func (n *Network) attentionCommand(l *layer, op kernel.Op, b *bucket) kernel.Command {
	return kernel.Command{
		Op: op, Flags: kernel.Causal, M: uint32(b.length), N: uint32(b.sequences * n.Heads), K: uint32(l.Head),
		L: uint32(b.sequences * l.KVHeads), Params: [10]uint32{0, uint32(b.length), bits(n.spec.AttnScale)},
	}
}

// attend computes a bucket's rows of l.attended from the projected queries, keys and values.
func (n *Network) attend(l *layer, p *pass, b *bucket) {
	qkv, widths := n.splitQKV(l, n.storedQKV(l, b), b.slots()), n.widths(l)
	c := n.attentionCommand(l, kernel.Attention, b)
	c.Dst, c.A, c.B, c.C = l.attended, qkv[0], qkv[1], qkv[2]
	c.Params[3], c.Params[4] = uint32(l.window), bits(n.spec.AttnSoftCap)
	if !p.alone() {
		c.Dst = n.reorderedHeads
		for i, projected := range n.splitQKV(l, n.reordered, p.rows) {
			n.gather(qkv[i], projected, b.slotRows, b.slots(), widths[i], p.rows)
		}
	}
	if n.applyRoPE(l, qkv, b, 0); l.shared != nil {
		n.shareKV(l, b, qkv[1])
	}
	for _, part := range n.splitTokens(nil, c) {
		first, columns := int(part.Params[0]), b.sequences*widths[0]
		part.Dst, part.A = row(c.Dst, first, columns), row(c.A, first, columns)
		n.record(part)
	}
	if !p.alone() {
		n.gather(row(l.attended, b.firstRow, widths[0]), c.Dst, b.rowSlots, b.rows, widths[0], b.slots())
	}
}

// attendBackward computes a bucket's rows of grad.qkv from grad.attended.
func (n *Network) attendBackward(l *layer, p *pass, b *bucket) {
	c, widths := n.attentionCommand(l, kernel.AttentionBack, b), n.widths(l)
	c.Dst, c.A, c.B = n.grad.qkv, n.storedQKV(l, b), n.grad.attended
	if !p.alone() {
		c.Dst, c.B = n.reordered, n.reorderedHeads
		n.gather(c.B, n.grad.attended, b.gradientRows, b.slots(), widths[0], p.rows+1)
	}
	if n.needsMask(l, b.length) {
		n.attendBackwardMasked(c, l, b)
	} else if parts := n.splitTokens(nil, c); len(parts) > 1 {
		n.attendBackwardInParts(l, c, parts, b)
	} else {
		n.record(c)
	}
	grad := n.splitQKV(l, c.Dst, b.slots())
	if l.shared != nil {
		n.shareKVBackward(l, b, grad[1])
	}
	if n.applyRoPE(l, grad, b, kernel.Back); !p.alone() {
		for i, to := range n.splitQKV(l, n.grad.qkv, p.rows) {
			n.gather(row(to, b.firstRow, widths[i]), grad[i], b.rowSlots, b.rows, widths[i], b.slots())
		}
	}
}

// attendBackwardInParts adds up the parts of the command c. The kernel takes queries, keys and values as one operand,
// so each part works on a copy.
func (n *Network) attendBackwardInParts(l *layer, c kernel.Command, parts []kernel.Command, b *bucket) {
	in, grad, widths := n.splitQKV(l, c.A, b.slots()), n.splitQKV(l, c.Dst, b.slots()), n.widths(l)
	copyRows := func(dst, src kernel.Operand, rows, columns int) {
		n.record(kernel.Command{Op: kernel.Copy, M: uint32(rows), N: uint32(columns), Dst: dst, A: src})
	}
	n.zero(grad[1], 2*b.slots(), widths[1])
	for _, part := range parts {
		first, queries, seen := int(part.Params[0])*b.sequences, int(part.M)*b.sequences, int(part.Params[1])*b.sequences
		cache := func(o kernel.Operand, i int) kernel.Operand {
			return row(row(o, queries, widths[0]), i*seen, widths[1])
		}
		copyRows(n.chunk, row(in[0], first, widths[0]), queries, widths[0])
		for i := range 2 {
			copyRows(cache(n.chunk, i), in[1+i], seen, widths[1])
		}
		part.Dst, part.A, part.B = n.grad.chunk, n.chunk, row(c.B, first, widths[0])
		n.record(part)
		copyRows(row(grad[0], first, widths[0]), n.grad.chunk, queries, widths[0])
		for i := range 2 {
			n.addTo(grad[1+i], cache(n.grad.chunk, i), seen, widths[1])
		}
	}
}

// splitTokens halves the tokens of a causal attention command until each part is within the cost limit of a command
// list, and appends the parts to a slice. The caller must set their operands.
func (n *Network) splitTokens(parts []kernel.Command, c kernel.Command) []kernel.Command {
	if c.M == 1 || attentionFLOP(c) <= n.maxFLOP {
		return append(parts, c)
	}
	early, late := c, c
	early.M, early.Params[1] = c.M/2, c.Params[0]+c.M/2
	late.M, late.Params[0] = c.M-early.M, early.Params[1]
	return n.splitTokens(n.splitTokens(parts, early), late)
}

func attentionFLOP(c kernel.Command) uint64 {
	c.Dst, c.A, c.B = at(1, 0), at(2, 0), at(3, 0)
	if c.Op == kernel.Attention {
		c.C = at(4, 0)
	}
	// An invalid command has no cost, and the device reports the error.
	cost, _ := kernel.Check(&c, func(kernel.Buffer) uint64 { return math.MaxInt64 })
	return cost.FLOP
}

// splitsAttention reports whether a pass with t slots can have a backward command that must be split.
func (n *Network) splitsAttention(t int) bool {
	length := min(t, n.length)
	worst := bucket{sequences: (t + length - 1) / length, length: length}
	return attentionFLOP(n.attentionCommand(n.largestLayer(), kernel.AttentionBack, &worst)) > n.maxFLOP
}

// applyRoPE rotates a bucket's queries and keys. With kernel.Back it applies the inverse rotation, for gradients.
func (n *Network) applyRoPE(l *layer, qkv [3]kernel.Operand, b *bucket, flags uint16) {
	freqs, scale := l.rotation.Frequencies, l.rotation.QueryScale
	if !freqs.Exists() {
		return
	}
	if n.Halves {
		flags |= kernel.Halves
	}
	for i, heads := range [...]int{n.Heads, l.KVHeads} {
		n.record(kernel.Command{
			Op: kernel.RoPE, Flags: flags, M: uint32(b.length), N: uint32(b.sequences * heads), K: uint32(l.Head),
			L: uint32(2 * freqs.Cols), Dst: qkv[i], A: qkv[i], B: freqs.Operand,
		})
	}
	if scale.Exists() { // Both elements of a pair have the same factor, so it commutes with the rotation.
		elementwise{n, b.slots() * n.Heads, l.Head}.apply(kernel.Mul, qkv[0], qkv[0], scale.Operand).Flags = kernel.ByRow
	}
}
