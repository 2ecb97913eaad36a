package tensor

import (
	"cmp"
	"math"

	"idlemesh/gpu/kernel"
)

// A Bucket holds sequences of similar length that share their attention commands. They are consecutive rows of a pass.
// For attention, they are padded to the longest and ordered by token and then by sequence. The kernels then see one
// sequence with several times the heads. A slot is a row in that order.
type Bucket struct {
	Sequences, Length int
	FirstRow, Rows    int
	// SlotRows has the int32 row of the pass for each slot, and any row for padding. RowSlots has the slot for each of
	// the bucket's rows. Filled has a float32 for each slot, which is 0 for padding and 1 otherwise.
	SlotRows, RowSlots, Filled Tensor
}

// Slots returns the number of slots.
func (b *Bucket) Slots() int { return b.Sequences * b.Length }

// A bucketAttention is the attention of one bucket.
type bucketAttention struct {
	*Bucket
	AttentionOptions
	rotation Rotation
	heads    int
	inOrder  bool   // the rows of the whole pass are the slots
	qkv      Tensor // the rotated queries of all slots, then their keys, then their values
}

// split returns the queries, keys and values in a tensor that is laid out like qkv.
func (a *bucketAttention) split(qkv Tensor) [3]Tensor {
	q := qkv.Shaped(a.Slots(), a.heads*a.HeadDim)
	k := q.Row(q.Rows).Shaped(q.Rows, a.KVHeads*a.HeadDim)
	return [3]Tensor{q, k, k.Slice(k.Rows, k.Rows)}
}

// byToken returns a view of slots in which the sequences of a token form one row.
func (a *bucketAttention) byToken(slots Tensor) Tensor {
	return slots.Reshape(a.Sequences * slots.Cols)
}

// Attention rotates the queries and keys by their positions, and returns the causal attention of whole sequences. The
// buckets must cover all rows. The sinks are frozen.
func (t *Tape) Attention(q, k, v Tensor, buckets []Bucket, r Rotation, o AttentionOptions) Tensor {
	inputs, y := [3]Tensor{q, k, v}, t.like(q)
	all := make([]bucketAttention, len(buckets))
	for i := range buckets {
		all[i] = bucketAttention{
			Bucket: &buckets[i], AttentionOptions: o, rotation: r, heads: q.Cols / o.HeadDim,
			inOrder: len(buckets) == 1 && buckets[0].Sequences == 1,
		}
		t.attend(y, inputs, &all[i])
	}
	return t.derive(y, t.needsGradient(q, k, v), func(grad Tensor) {
		var grads [3]Tensor
		if a := &all[0]; a.inOrder {
			grads = t.attendBackward(grad, a)
		} else {
			grads = [3]Tensor{t.like(q), t.like(k), t.like(v)}
			for i := range all {
				t.attendBackwardReordered(grads, grad, &all[i])
			}
		}
		for i, x := range inputs {
			t.accumulate(x, grads[i])
		}
	})
}

// attend computes a bucket's rows of y.
func (t *Tape) attend(y Tensor, inputs [3]Tensor, a *bucketAttention) {
	sinkRows := a.Sinks.Rows // The kernel wants the sinks of each sequence behind the queries.
	a.qkv = t.newValue(a.Slots()+sinkRows*a.Sequences, (a.heads+2*a.KVHeads)*a.HeadDim)
	qkv := a.split(a.qkv)
	for i, x := range inputs {
		if a.inOrder {
			t.ops.Copy(qkv[i], x)
		} else {
			t.ops.Gather(qkv[i], x, a.SlotRows)
		}
	}
	t.rotate(qkv, a, 0)
	o := a.AttentionOptions
	o.KVHeads *= a.Sequences
	if o.Sinks.Exists() {
		sinks := stack(a.qkv.Row(a.Slots()).Shaped(a.Sequences, a.heads), a.Sequences, a.heads)
		o.Sinks = t.evaluateInto(sinks, argX, whole(o.Sinks)).tensor()
	}
	slots := y
	if !a.inOrder {
		slots = t.like(qkv[0])
	}
	if t.takesSDPA(a) {
		t.recordSDPA(kernel.SDPA, slots, Tensor{}, a)
	} else {
		t.ops.Attention(a.byToken(slots), a.byToken(qkv[0]), qkv[1], qkv[2], 0, o)
	}
	if !a.inOrder {
		t.ops.Gather(y.Slice(a.FirstRow, a.Rows), slots, a.RowSlots)
	}
}

// takesSDPA reports whether a bucket uses the kernels sdpa and sdpa_back, which are faster than those of inference.
// Float32 keeps the latter, because they determine its bits.
func (t *Tape) takesSDPA(a *bucketAttention) bool {
	return t.Precision != kernel.Float32Precision && !a.needsScores(a.Length) &&
		a.HeadDim <= kernel.MaxSDPAHead && a.Length <= kernel.MaxSDPARows
}

// recordSDPA records either pass of a bucket's attention. Only the backward one has a gradient.
func (t *Tape) recordSDPA(op kernel.Op, dst, grad Tensor, a *bucketAttention) {
	qkv := a.split(a.qkv)
	c := kernel.Command{
		Op: op, Flags: kernel.Causal, Dst: dst.Operand, A: qkv[0].Operand, B: qkv[1].Operand, C: grad.Operand,
		M: uint32(a.Length), N: uint32(a.Sequences * a.heads), K: uint32(a.HeadDim), L: uint32(a.Sequences * a.KVHeads),
		Params: [10]uint32{
			kernel.SDPASequences: 1, kernel.SDPARows: uint32(a.Length),
			kernel.SDPAScale: bits(cmp.Or(a.Scale, 1/math.Sqrt(float64(a.HeadDim)))),
		},
	}
	t.ops.Commands = append(t.ops.Commands, c.SDPAParts(t.maxFLOP)...)
}

// rotate applies RoPE to queries and keys in place. With kernel.Back it applies the inverse rotation, for gradients.
func (t *Tape) rotate(qkv [3]Tensor, a *bucketAttention, flags uint16) {
	r := &a.rotation
	if !r.Frequencies.Exists() {
		return
	}
	for _, x := range qkv[:2] {
		t.ops.RoPE(a.byToken(x), 0, r.RoPEOptions)
		t.ops.last().Flags |= flags
	}
	if r.QueryScale.Exists() { // Both elements of a pair have the same factor, so it commutes with the rotation.
		t.ops.MulRow(qkv[0].Reshape(a.HeadDim), r.QueryScale)
	}
}

// attendBackwardReordered computes a bucket's rows of the gradients of the queries, keys and values.
func (t *Tape) attendBackwardReordered(grads [3]Tensor, grad Tensor, a *bucketAttention) {
	slots := t.ops.Gather(t.newValue(a.Slots(), grad.Cols), grad, a.SlotRows)
	if a.Rows < a.Slots() {
		slots = t.ops.ScaleRows(t.like(slots), slots, a.Filled)
	}
	for i, part := range t.attendBackward(slots, a) {
		t.ops.Gather(grads[i].Slice(a.FirstRow, a.Rows), part, a.RowSlots)
	}
}

// attendBackward returns the gradients of a bucket's queries, keys and values, in the order of its slots.
func (t *Tape) attendBackward(grad Tensor, a *bucketAttention) [3]Tensor {
	all := t.newValue(a.Slots(), a.qkv.Cols)
	c := kernel.Command{
		Op: kernel.AttentionBack, Flags: kernel.Causal, Dst: all.Operand, A: a.qkv.Operand, B: grad.Operand,
		M: uint32(a.Length), N: uint32(a.Sequences * a.heads), K: uint32(a.HeadDim), L: uint32(a.Sequences * a.KVHeads),
		Params: [10]uint32{kernel.AttentionRows: uint32(a.Length), kernel.AttentionScale: bits(a.Scale)},
	}
	grads := a.split(all)
	switch {
	case t.takesSDPA(a):
		t.ops.Zero(grads[1].Slice(0, 2*a.Slots()))
		t.recordSDPA(kernel.SDPABack, all, grad, a)
	case a.needsScores(a.Length):
		t.attendBackwardByScores(grads, grad, a)
	case attentionBackFLOP(c) > t.maxFLOP:
		t.attendBackwardInParts(grads, grad, t.splitTokens(nil, c), a)
	default:
		t.ops.Commands = append(t.ops.Commands, c)
	}
	t.rotate(grads, a, kernel.Back)
	return grads
}

// attendBackwardInParts adds up the parts of an AttentionBack command. The kernel takes queries, keys and values as one
// operand, so each part works on a copy.
func (t *Tape) attendBackwardInParts(grads [3]Tensor, grad Tensor, parts []kernel.Command, a *bucketAttention) {
	in := a.split(a.qkv)
	partIn, partGrad := t.newValue(a.Slots(), a.qkv.Cols), t.newValue(a.Slots(), a.qkv.Cols)
	t.ops.Zero(grads[1].Slice(0, 2*a.Slots()))
	for _, part := range parts {
		first := int(part.Params[kernel.AttentionPosition]) * a.Sequences
		queries := int(part.M) * a.Sequences
		seen := int(part.Params[kernel.AttentionRows]) * a.Sequences
		split := func(x Tensor) (q, k, v Tensor) {
			q = x.Shaped(queries, in[0].Cols)
			k = q.Row(queries).Shaped(seen, in[1].Cols)
			return q, k, k.Slice(seen, seen)
		}
		q, k, v := split(partIn)
		t.ops.Copy(q, in[0].Row(first))
		t.ops.Copy(k, in[1])
		t.ops.Copy(v, in[2])

		part.Dst, part.A, part.B = partGrad.Operand, partIn.Operand, grad.Row(first).Operand
		t.ops.Commands = append(t.ops.Commands, part)

		q, k, v = split(partGrad)
		t.ops.Copy(grads[0].Slice(first, queries), q)
		t.ops.Add(grads[1].Slice(0, seen), k)
		t.ops.Add(grads[2].Slice(0, seen), v)
	}
}

// splitTokens halves the tokens of an AttentionBack command until each part is within the cost limit of a command
// list, and appends the parts to a slice. The caller must set their operands.
func (t *Tape) splitTokens(parts []kernel.Command, c kernel.Command) []kernel.Command {
	if c.M == 1 || attentionBackFLOP(c) <= t.maxFLOP {
		return append(parts, c)
	}
	early, late := c, c
	early.M, late.M = c.M/2, c.M-c.M/2
	middle := c.Params[kernel.AttentionPosition] + early.M
	early.Params[kernel.AttentionRows] = middle
	late.Params[kernel.AttentionPosition] = middle
	return t.splitTokens(t.splitTokens(parts, early), late)
}

func attentionBackFLOP(c kernel.Command) uint64 {
	c.Dst, c.A, c.B = kernel.Operand{Buffer: 1}, kernel.Operand{Buffer: 2}, kernel.Operand{Buffer: 3}
	// An invalid command has no cost, and the device reports the error.
	cost, _ := kernel.Check(&c, func(kernel.Buffer) uint64 { return math.MaxInt64 })
	return cost.FLOP
}
