package llm

import (
	"cmp"
	"math"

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

	spare tensor.Tensor // output of fused gate and up projections, or the biases of grouped experts

	// Only Gemma 4 needs the rest.
	dense, mixed tensor.Tensor // outputs of the dense network and of the experts
	routerScale  tensor.Tensor // repeats 1/sqrt(Dim)
}

func (m *Model) newRoutingBuffers(alloc *tensor.Allocator) routingBuffers {
	n, k := m.maxBatch, m.spec.ActiveExperts
	b := routingBuffers{
		scores: alloc.New(n, m.spec.Experts), top: alloc.New(n, k), chosen: alloc.New(n, k).As(kernel.I32),
		rows: alloc.New(n*k, 1).As(kernel.I32), shares: alloc.New(n*k, 1), inputs: alloc.New(n, m.Dim),
		groups: alloc.New(2*n, 1).As(kernel.I32),
	}
	if m.spec.HasDenseBesideExperts() || m.spec.ClampedExperts {
		b.spare = alloc.New(n, 2*m.spec.ExpertHidden)
	}
	if m.spec.MixedLayers {
		b.dense, b.mixed = alloc.New(n, m.Dim), alloc.New(n, m.Dim)
		b.routerScale = alloc.Repeat(1/math.Sqrt(float64(m.Dim)), m.spec.Experts)
	}
	return b
}

// route picks the experts for each row of h, and their weights.
func (m *Model) route(h tensor.Tensor, w *arch.Layer) {
	b := &m.buf.routing
	scores, top := b.scores.Slice(0, h.Rows), b.top.Slice(0, h.Rows)
	m.project(scores, h, &w.Router)
	m.scale(scores, b.routerScale)
	m.ops.TopK(top, b.chosen, scores)
	if m.ops.Softmax(top); w.Beside.Scales.Exists() {
		scales := b.shares.Slice(0, top.Rows*top.Cols)
		m.ops.Gather(scales, w.Beside.Scales, b.chosen)
		m.ops.Mul(top, scales)
	}
}

// addDenseAndExperts adds to x the output of Gemma 4's dense network for h, together with that of its experts. The
// router and the experts have their own norms of x.
func (m *Model) addDenseAndExperts(x, h tensor.Tensor, w *arch.Layer, flush func() error) error {
	dense, mixed := m.buf.routing.dense.Slice(0, x.Rows), m.buf.routing.mixed.Slice(0, x.Rows)
	m.project(dense, m.gatedActivation(h, &w.FeedForward), &w.Down)
	m.normalizeInPlace(dense, w.Beside.DenseNorm)
	m.route(m.rmsNorm(x, w.Beside.RouterNorm), w)
	m.ops.Zero(mixed)
	err := m.addExperts(mixed, m.rmsNorm(x, w.Beside.PreNorm), w, flush)
	m.normalizeInPlace(mixed, w.Beside.PostNorm)
	m.ops.Add(dense, mixed)
	m.normalizeInPlace(dense, w.PostFFNNorm)
	m.ops.Add(x, dense)
	return err
}

// addSharedExpert adds to x the gated output of the layer's shared expert for h, if it has one.
func (m *Model) addSharedExpert(x, h tensor.Tensor, w *arch.Layer) {
	if !m.spec.SharedExpert {
		return
	}
	b, n := &m.buf.routing, h.Rows
	out, gate, gated := m.buf.branch.Slice(0, n), b.shares.Slice(0, n), b.inputs.Slice(0, n)
	m.project(out, m.gatedActivation(h, &w.FeedForward), &w.Down)
	m.project(gate, h, &w.SharedGate)
	m.ops.Sigmoid(gate)
	m.ops.ScaleRows(gated, out, gate)
	m.ops.Add(x, gated)
}

// clampedSwiGLU is the activation of arch.Family.ClampedExperts, for a gate in operand A and an up projection in B.
var clampedSwiGLU = func() kernel.Expr {
	limit, sameGate := kernel.Constant(arch.SwiGLULimit), kernel.Expr([]byte{kernel.OpDup})
	gate := kernel.Load(0, 0).Combine(kernel.Least, limit)
	up := kernel.Load(1, 0).Combine(kernel.Least, limit).Combine(kernel.Most, kernel.Constant(-arch.SwiGLULimit))
	return gate.Mul(sameGate.Mul(kernel.Constant(arch.SwiGLUAlpha)).Apply(kernel.Sigmoid)).Mul(up.Add(kernel.Constant(1)))
}()

// addExperts adds to each row of x the weighted outputs of the experts that route has picked for that row of h. Each
// expert runs once, on all of its tokens, so only active experts are computed and billed. The outputs are added in
// the order of the experts, which keeps a token's result independent of the other tokens in the batch.
func (m *Model) addExperts(x, h tensor.Tensor, w *arch.Layer, flush func() error) error {
	b, first := &m.buf.routing, 0
	top, chosen := b.top.Slice(0, h.Rows), b.chosen.Slice(0, h.Rows)
	if m.routesOnDevice(h.Rows) {
		m.addGroupedExperts(x, h, chosen, top, w)
		return nil
	}
	counts, err := m.groupOnHost(chosen, top, flush)
	for e, n := range counts {
		if n == 0 {
			continue
		}
		expert := w.Expert(e)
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
		return f.Group > 0 && f.Size(m.Dim*m.spec.ExpertHidden)%4 == 0
	}
	for i := range m.weights.Layers {
		if w := m.weights.Layers[i].Expert(0); !groupable(&w.Gate) || !groupable(&w.Up) || !groupable(&w.Down) {
			return false
		}
	}
	return true
}

// addGroupedExperts is the rest of addExperts without a read, so its commands are the same for any tokens.
func (m *Model) addGroupedExperts(x, h, chosen, top tensor.Tensor, w *arch.Layer) {
	b, n := &m.buf.routing, h.Rows*m.spec.ActiveExperts
	experts, rows, shares := b.groups.Slice(0, n), b.groups.Slice(n, n), b.shares.Slice(0, n)
	in, out := b.inputs.Slice(0, n), m.buf.branch.Slice(0, n)
	gate, up := m.buf.gate.Shaped(n, m.spec.ExpertHidden), m.buf.up.Shaped(n, m.spec.ExpertHidden)
	m.ops.GroupBy(b.groups, shares, chosen, top)
	m.ops.Gather(in, h, rows)
	addBias := func(y tensor.Tensor, w *arch.Linear, scratch tensor.Tensor) {
		if w.Bias.Exists() {
			m.ops.Gather(scratch.Shaped(n, y.Cols), w.Bias.Reshape(y.Cols), experts)
			m.ops.Add(y, scratch)
		}
	}
	if fused := w.GateUp.Weight; fused.Exists() {
		m.ops.GroupedMatMul(b.spare.Slice(0, n), in, fused, experts)
		m.ops.CopyColumns(gate, b.spare, 0)
		m.ops.CopyColumns(up, b.spare, gate.Cols)
	} else {
		m.ops.GroupedMatMul(gate, in, w.Experts.Gate.Weight, experts)
		m.ops.GroupedMatMul(up, in, w.Experts.Up.Weight, experts)
		addBias(gate, &w.Experts.Gate, b.spare)
		addBias(up, &w.Experts.Up, b.spare)
	}
	m.ops.GroupedMatMul(out, m.applyGate(gate, up), w.Experts.Down.Weight, experts)
	addBias(out, &w.Experts.Down, in)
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
