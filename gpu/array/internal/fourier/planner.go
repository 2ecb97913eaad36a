package fourier

import (
	"sync"

	"idlemesh/gpu/array/internal/lazy"
)

// maxCachedLen limits the elements of all weights that a planner keeps on the device.
const maxCachedLen = 1 << 23

// A Planner keeps the weights of recent transforms.
type Planner struct {
	graph *lazy.Graph

	mu        sync.Mutex
	weights   map[stageKey]*lazy.Tensor
	cachedLen int
}

// A stageKey holds all that the weights of a stage depend on.
type stageKey struct {
	Transform
	done, parts, digits int
}

// NewPlanner returns a planner for the tensors of a graph.
func NewPlanner(g *lazy.Graph) *Planner {
	return &Planner{graph: g, weights: map[stageKey]*lazy.Tensor{}}
}

// cached returns the weights for the stage of t that reads z, and builds them if necessary.
func (p *Planner) cached(t Transform, z *lazy.Tensor, build func() *lazy.Tensor) *lazy.Tensor {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := stageKey{t, z.Shape()[1], z.Shape()[2], z.Shape()[3]}
	if known := p.weights[key]; known != nil {
		return known
	}
	weights := build()
	if weights.Len() > maxCachedLen/4 {
		return weights
	}
	if p.cachedLen+weights.Len() > maxCachedLen {
		clear(p.weights)
		p.cachedLen = 0
	}
	p.weights[key] = weights
	p.cachedLen += weights.Len()
	return weights
}
