package llm

import (
	"cmp"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
)

// routingBuffers holds the state of a mixture of experts within one layer.
type routingBuffers struct {
	scores       tensor.Tensor // router logits of each token
	top, chosen  tensor.Tensor // weights and numbers of each token's active experts
	rows, shares tensor.Tensor // token rows and their weights, grouped by expert
	groups       tensor.Tensor // result of tensor.Recorder.GroupBy
	inputs       tensor.Tensor // hidden states of the tokens in rows, or of a part of them
}

func (m *Model) newRoutingBuffers(alloc *tensor.Allocator) routingBuffers {
	n, k := m.maxBatch, m.spec.ActiveExperts
	return routingBuffers{
		scores: alloc.New(n, m.spec.Experts), top: alloc.New(n, k), chosen: alloc.New(n, k).As(kernel.I32),
		rows: alloc.New(n*k, 1).As(kernel.I32), shares: alloc.New(n*k, 1), inputs: alloc.New(n, m.Dim),
		groups: alloc.New(2*n, 1).As(kernel.I32),
	}
}

// addExperts adds to each row of x the weighted outputs of the experts that the router picks for that row of h. Each
// expert runs once, on all of its tokens, so only active experts are computed and billed. The outputs are added in
// the order of the experts, which keeps a token's result independent of the other tokens in the batch.
func (m *Model) addExperts(x, h tensor.Tensor, w *arch.Layer, flush func() error) error {
	b, first := &m.buf.routing, 0
	scores, top, chosen := b.scores.Slice(0, h.Rows), b.top.Slice(0, h.Rows), b.chosen.Slice(0, h.Rows)
	m.project(scores, h, &w.Router)
	m.ops.TopK(top, chosen, scores)
	m.ops.Softmax(top)
	if m.routesOnDevice(h.Rows) {
		m.addGroupedExperts(x, h, chosen, top, &w.Experts)
		return nil
	}
	counts, err := m.groupOnHost(chosen, top, flush)
	for e, n := range counts {
		if n == 0 {
			continue
		}
		expert := arch.FeedForward{
			Gate: w.Experts.Gate.Slice(e*m.Hidden, m.Hidden), Up: w.Experts.Up.Slice(e*m.Hidden, m.Hidden),
			Down: w.Experts.Down.Slice(e*m.Dim, m.Dim),
		}
		rows, in, out := b.rows.Slice(first, n), b.inputs.Slice(0, n), m.buf.branch.Slice(0, n)
		m.ops.Gather(in, h, rows)
		m.project(out, m.gatedActivation(in, &expert), &expert.Down)
		m.ops.ScaleRows(in, out, b.shares.Slice(first, n))
		m.ops.ScatterAdd(x, in, rows)
		first += n
	}
	return err
}

// routesOnDevice reports whether a pass of n tokens can run all experts of a layer in one grouped matmul. That needs
// quantized weights, and a row of the activation buffers for each of a token's experts. A long prompt has more, but its
// matmuls are also large enough to outweigh a wait for the router.
func (m *Model) routesOnDevice(n int) bool {
	if !m.Kernels.Has(kernel.GemmGrouped) || n*m.spec.ActiveExperts > m.maxBatch {
		return false
	}
	groupable := func(w *arch.Linear) bool {
		f := w.Weight.Type.Format()
		return f.Group > 0 && f.Size(m.Dim*m.Hidden)%4 == 0
	}
	for i := range m.weights.Layers {
		if w := &m.weights.Layers[i].Experts; !groupable(&w.Gate) || !groupable(&w.Up) || !groupable(&w.Down) {
			return false
		}
	}
	return true
}

// addGroupedExperts is the rest of addExperts without a read, so its commands are the same for any tokens.
func (m *Model) addGroupedExperts(x, h, chosen, top tensor.Tensor, w *arch.FeedForward) {
	b, n := &m.buf.routing, h.Rows*m.spec.ActiveExperts
	experts, rows, shares := b.groups.Slice(0, n), b.groups.Slice(n, n), b.shares.Slice(0, n)
	in, out := b.inputs.Slice(0, n), m.buf.branch.Slice(0, n)
	gate, up := m.buf.gate.Slice(0, n), m.buf.up.Slice(0, n)
	m.ops.GroupBy(b.groups, shares, chosen, top)
	m.ops.Gather(in, h, rows)
	m.ops.GroupedMatMul(gate, in, w.Gate.Weight, experts)
	m.ops.GroupedMatMul(up, in, w.Up.Weight, experts)
	m.ops.GroupedMatMul(out, m.applyGate(gate, up), w.Down.Weight, experts)
	m.ops.ScaleRows(in, out, shares)
	m.ops.ScatterAdd(x, in, rows)
}

// groupOnHost reads the experts that the router has chosen and their weights. It fills the rows and shares of the
// routing buffers, and returns the number of tokens of each expert.
func (m *Model) groupOnHost(chosen, top tensor.Tensor, flush func() error) (counts []int, err error) {
	b := &m.buf.routing
	if err := flush(); err != nil {
		return nil, err
	}
	experts, errExperts := tensor.Read[int32](m.dev, chosen)
	weights, errWeights := tensor.Read[float32](m.dev, top)
	if err := cmp.Or(errExperts, errWeights); err != nil {
		return nil, err
	}
	slots := make([][]int, m.spec.Experts)
	for slot, e := range experts {
		slots[e] = append(slots[e], slot)
	}
	var rows []int32
	var shares []float32
	for _, own := range slots {
		counts = append(counts, len(own))
		for _, slot := range own {
			rows, shares = append(rows, int32(slot/m.spec.ActiveExperts)), append(shares, weights[slot])
		}
	}
	return counts, cmp.Or(tensor.Write(m.dev, b.rows, rows), tensor.Write(m.dev, b.shares, shares))
}
