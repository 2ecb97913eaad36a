package machine

import (
	"math"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// An SDPA holds the operands of the kernels sdpa and sdpa_back.
type SDPA struct {
	Query      *Value // [batch, heads, queries, width]
	Key, Value *Value // [batch, kvHeads, keys, width]
	// Mask is added to the scores. It is nil, or broadcasts to [batch, heads, queries, keys].
	Mask           *Value
	Causal         bool
	Half           bool // the node computes in 16 bits, although these kernels do not
	Scale, Dropout float32
	// Seed sets the seed and the counter, unless Dropout is zero.
	Seed Patch
}

// SuitsSDPA reports whether the kernels can compute an attention, and gain from it. The answer decides the rounding and
// the dropout, so it must not depend on the backend.
func (m *Machine) SuitsSDPA(a SDPA) bool {
	if !m.Kernels.Has(kernel.SDPA) {
		return false
	}
	q, k, v := a.Query, a.Key, a.Value
	width := q.Dim(3)
	// In 16 bits, a short sequence must round like the start of a long one.
	hasEnoughTokens := q.Dim(2) >= kernel.MinSDPATokens || a.Half && width >= minHalfSide && q.Dim(2) > 1
	return hasEnoughTokens && k.Dim(2) <= kernel.MaxSDPARows &&
		k.Dim(3) == width && v.Dim(3) == width && width <= kernel.MaxSDPAHead
}

// Attend returns the result of an attention, with the shape of its queries.
func (m *Machine) Attend(a SDPA) *Value {
	c := m.sdpaCommand(kernel.SDPA, a)
	out := m.Empty(array.Float32, swapHeads(a.Query).Shape...)
	c.Dst = m.operand(out)
	m.emitSDPA(c, a)
	return swapHeads(out)
}

// AttendBackward returns the gradients of an attention's queries, keys and values, given that of its result.
func (m *Machine) AttendBackward(a SDPA, gradient *Value) []*Value {
	c := m.sdpaCommand(kernel.SDPABack, a)
	c.C = m.operand(m.Dense(swapHeads(gradient.Expand(a.Query.Shape))))
	all := m.Empty(array.Float32, a.Query.Len()+a.Key.Len()+a.Value.Len())
	c.Dst = m.operand(all)
	var gradients []*Value
	at := 0
	for _, x := range []*Value{a.Query, a.Key, a.Value} {
		gradients = append(gradients, swapHeads(m.Reshape(all.Slice(0, at, x.Len(), 1), swapHeads(x).Shape...)))
		at += x.Len()
	}
	m.emit(kernel.Command{Op: kernel.Fill, Dst: m.operand(gradients[1]), M: 2, N: uint32(a.Key.Len())})
	m.emitSDPA(c, a)
	return gradients
}

// swapHeads converts between PyTorch's order of axes and that of the kernels, in which a token's heads are adjacent.
// A linear layer stores them that way, so its results need no transposition.
func swapHeads(x *Value) *Value { return x.Move(1, 2) }

// sdpaCommand returns the forward or backward attention command for a, with its operands A and B bound. It queues the
// commands that pack the keys, the values and any mask into B. The caller sets the remaining operands.
func (m *Machine) sdpaCommand(op kernel.Op, a SDPA) kernel.Command {
	q, keys := a.Query, a.Key.Dim(2)
	c := kernel.Command{Op: op, M: uint32(q.Dim(2)), N: uint32(q.Dim(1)), K: uint32(q.Dim(3)), L: uint32(a.Key.Dim(1))}
	c.Params = [10]uint32{
		kernel.SDPASequences: uint32(q.Dim(0)), kernel.SDPARows: uint32(keys),
		kernel.SDPAScale: math.Float32bits(a.Scale), kernel.SDPADropout: math.Float32bits(a.Dropout),
	}
	if a.Causal {
		c.Flags |= kernel.Causal
	}
	parts := []*Value{swapHeads(a.Key), swapHeads(a.Value)}
	if a.Mask != nil {
		mask := a.Mask.Expand([]int{q.Dim(0), q.Dim(1), q.Dim(2), keys}).Compact()
		parts = append(parts, mask.Expand([]int{mask.Dim(0), mask.Dim(1), mask.Dim(2), keys}))
		c.Flags |= kernel.Masked
		for axis, flag := range [...]uint16{kernel.MaskBySequence, kernel.MaskByHead, kernel.MaskByToken} {
			if mask.Dim(axis) > 1 {
				c.Flags |= flag
			}
		}
	}
	for i, part := range parts {
		parts[i] = m.Reshape(part, part.Len())
	}
	m.bind(&c, []*Value{swapHeads(q), m.Concat(0, parts...)})
	return c
}

// emitSDPA queues an attention command in as many pieces as the limit on a command's FLOP requires. With dropout, each
// piece gets the run's seed before it is submitted.
func (m *Machine) emitSDPA(c kernel.Command, a SDPA) {
	before := m.work
	for _, part := range c.SDPAParts(m.sdpaCommandFLOP()) {
		if a.Dropout == 0 {
			m.emit(part)
		} else {
			m.emitPatched(part, a.Seed)
		}
	}
	if m.Int8 { // Recomputation compares this work with that of linear layers, whose FLOP then take less time.
		m.work = before + kernel.Int8Speedup*(m.work-before)
	}
}
