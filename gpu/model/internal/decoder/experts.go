package decoder

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// A Routing has a row for each token, with the int32 numbers of its active experts and with their weights.
type Routing struct{ Experts, Weights tensor.Tensor }

// A HostRouter groups tokens by expert on the host, which must wait for the device in each layer.
type HostRouter interface {
	// Takes reports whether the host routes a pass of so many tokens.
	Takes(tokens int) bool
	// Group writes the row and the weight of each token for the first expert, then for the second, and so on. It
	// returns the number of tokens of each expert.
	Group(rows, weights tensor.Tensor, r Routing) (counts []int)
}

// routingBuffers holds the state of a mixture of experts within one layer.
type routingBuffers struct {
	scores       tensor.Tensor // router logits of each token
	top, chosen  tensor.Tensor // see Routing
	rows, shares tensor.Tensor // token rows and their weights, grouped by expert
	groups       tensor.Tensor // result of tensor.Ops.GroupBy
	inputs       tensor.Tensor // hidden states of the tokens in rows, or of a part of them
	spare        tensor.Tensor // output of fused gate and up projections, or the biases of grouped experts
	dense, mixed tensor.Tensor // see addDenseAndExperts
}

func newRoutingBuffers(s *arch.Spec, alloc *tensor.Allocator, n int) routingBuffers {
	k := s.ActiveExperts
	b := routingBuffers{
		scores: alloc.New(n, s.Experts), top: alloc.New(n, k), chosen: alloc.New(n, k),
		rows: alloc.New(n*k, 1).As(kernel.I32), shares: alloc.New(n*k, 1), groups: alloc.New(2*n, 1),
		inputs: alloc.New(n, s.Dim),
	}
	if s.HasDenseBesideExperts() || s.ClampedExperts {
		b.spare = alloc.New(n, 2*s.ExpertHidden)
	}
	if s.ParallelExperts {
		b.dense, b.mixed = alloc.New(n, s.Dim), alloc.New(n, s.Dim)
	}
	return b
}

// route picks the experts for each row of h.
func (d *Decoder) route(h tensor.Tensor, w *arch.Layer) Routing {
	b, n, k := &d.Buffers.routing, h.Rows, d.spec.ActiveExperts
	scores := d.scale(d.project(b.scores, h, &w.Router), d.constants.routerScale)
	top, chosen := d.Ops.TopK(b.top.Shaped(n, k), b.chosen.Shaped(n, k).As(kernel.I32), scores)
	top = d.Ops.Softmax(top)
	if w.Beside.Scales.Exists() {
		top = d.Ops.Mul(top, d.Ops.Gather(b.shares.Shaped(n*k, 1), w.Beside.Scales, chosen))
	}
	return Routing{Experts: chosen, Weights: top}
}

// addExperts adds to each row of x the weighted outputs of its experts for that row of h. Only active experts are
// computed and billed. The outputs are added in the order of the experts, which keeps a token's result independent of
// the other tokens in the pass, and of who groups them.
func (d *Decoder) addExperts(x, h tensor.Tensor, r Routing, w *arch.Layer, router HostRouter) tensor.Tensor {
	if router == nil || !router.Takes(h.Rows) {
		return d.addGroupedExperts(x, h, r, w)
	}
	b, first := &d.Buffers.routing, 0
	for e, n := range router.Group(b.rows, b.shares, r) {
		if n == 0 {
			continue
		}
		expert, rows := w.Expert(e), b.rows.Slice(first, n)
		in := d.Ops.Gather(b.inputs.Slice(0, n), h, rows)
		out := d.project(d.Buffers.Branch, d.hiddenLayer(in, &expert), &expert.Down)
		x = d.Ops.ScatterAdd(x, d.Ops.ScaleRows(in, out, b.shares.Slice(first, n)), rows)
		first += n
	}
	return x
}

// addGroupedExperts adds to each row of x the weighted outputs of its experts for that row of h. Unlike addExperts, it
// runs all experts in each matmul. The device sorts the tokens by expert, so the commands are the same for any tokens.
func (d *Decoder) addGroupedExperts(x, h tensor.Tensor, r Routing, w *arch.Layer) tensor.Tensor {
	b, n := &d.Buffers.routing, h.Rows*d.spec.ActiveExperts
	groups, shares := d.Ops.GroupBy(b.groups.Shaped(2*n, 1).As(kernel.I32), b.shares.Shaped(n, 1), r.Experts, r.Weights)
	experts, rows := groups.Slice(0, n), groups.Slice(n, n)
	in := d.Ops.Gather(b.inputs.Shaped(n, h.Cols), h, rows)

	gate, up := d.Buffers.gate.Shaped(n, d.spec.ExpertHidden), d.Buffers.up.Shaped(n, d.spec.ExpertHidden)
	if fused := w.GateUp.Weight; fused.Exists() {
		both := d.Ops.GroupedMatMul(b.spare.Shaped(n, 2*gate.Cols), in, fused, experts)
		gate = d.Ops.CopyColumns(gate, both, 0)
		up = d.Ops.CopyColumns(up, both, gate.Cols)
	} else {
		gate = d.Ops.GroupedMatMul(gate, in, w.Experts.Gate.Weight, experts)
		up = d.Ops.GroupedMatMul(up, in, w.Experts.Up.Weight, experts)
		gate = d.addExpertBias(gate, w.Experts.Gate.Bias, experts, b.spare)
		up = d.addExpertBias(up, w.Experts.Up.Bias, experts, b.spare)
	}
	out := d.Ops.GroupedMatMul(d.Buffers.Branch.Shaped(n, h.Cols), d.activate(gate, up), w.Experts.Down.Weight, experts)
	out = d.addExpertBias(out, w.Experts.Down.Bias, experts, in)
	return d.Ops.ScatterAdd(x, d.Ops.ScaleRows(in, out, shares), rows)
}

// addExpertBias adds to each row of y the bias of its expert, if the experts have biases. It overwrites scratch.
func (d *Decoder) addExpertBias(y, biases, experts, scratch tensor.Tensor) tensor.Tensor {
	if !biases.Exists() {
		return y
	}
	return d.Ops.Add(y, d.Ops.Gather(scratch.Shaped(y.Rows, y.Cols), biases.Reshape(y.Cols), experts))
}
