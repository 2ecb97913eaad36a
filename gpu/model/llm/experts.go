package llm

import (
	"cmp"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/decoder"
	"idlemesh/gpu/model/internal/tensor"
)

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

// A hostRouter implements decoder.HostRouter for one pass. After an error, it gives no expert any tokens.
type hostRouter struct {
	model *Model
	flush func() error // runs the commands that have been recorded
	err   error
}

func (h *hostRouter) Takes(tokens int) bool { return !h.model.routesOnDevice(tokens) }

func (h *hostRouter) Group(rows, weights tensor.Tensor, r decoder.Routing) (counts []int) {
	if h.err == nil {
		counts, h.err = h.group(rows, weights, r)
	}
	return counts
}

// group implements Group. It runs the recorded commands, reads the router's choices from the device, sorts them by
// expert, and writes them to rows and weights. It returns the number of tokens of each expert.
func (h *hostRouter) group(rows, weights tensor.Tensor, r decoder.Routing) (counts []int, err error) {
	if err := h.flush(); err != nil {
		return nil, err
	}
	dev := h.model.dev
	experts, errExperts := tensor.Read[int32](dev, r.Experts)
	shares, errShares := tensor.Read[float32](dev, r.Weights)
	if err := cmp.Or(errExperts, errShares); err != nil {
		return nil, err
	}
	slots := make([][]int, h.model.spec.Experts)
	for slot, e := range experts {
		slots[e] = append(slots[e], slot)
	}
	var sortedRows []int32
	var sortedShares []float32
	for _, own := range slots {
		counts = append(counts, len(own))
		for _, slot := range own {
			sortedRows = append(sortedRows, int32(slot/r.Experts.Cols))
			sortedShares = append(sortedShares, shares[slot])
		}
	}
	return counts, cmp.Or(tensor.Write(dev, rows, sortedRows), tensor.Write(dev, weights, sortedShares))
}
