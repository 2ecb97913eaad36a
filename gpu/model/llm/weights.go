package llm

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
)

// hasHalves reports whether a projection of some layer has 16-bit weights.
func (m *Model) hasHalves() bool {
	for i := range m.weights.Layers {
		l := &m.weights.Layers[i]
		for _, p := range []*arch.Linear{
			&l.Q, &l.K, &l.V, &l.Out, &l.Gate, &l.Up, &l.Down, &l.Router, &l.Experts.Gate, &l.Experts.Up, &l.Experts.Down,
		} {
			if t := p.Weight.Type; t == kernel.F16 || t == kernel.BF16 {
				return true
			}
		}
	}
	return false
}

// DecodeWeights returns the number of weights that a Model multiplies by for one token.
func (m *Model) DecodeWeights() float64 {
	perLayer := 2*m.qDim() + 2*m.kvDim() + 3*m.Hidden*max(m.spec.ActiveExperts, 1)
	return float64(m.Dim) * (float64(m.Layers)*float64(perLayer) + float64(m.Vocab))
}
