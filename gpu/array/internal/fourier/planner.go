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
	weights   map[any]*lazy.Tensor // by stageKey or realKey
	cachedLen int
}

// A stageKey holds all that the weights of a stage depend on.
type stageKey struct {
	Transform
	done, parts, digits int
}

// stageOf returns the key of the stage of t that reads z.
func stageOf(t Transform, z *lazy.Tensor) stageKey {
	return stageKey{t, z.Shape()[1], z.Shape()[2], z.Shape()[3]}
}

// A realKey names the weights or the positions of one step of a realPlan. The number tells apart the tensors that have
// the same name.
type realKey struct {
	Transform
	name   string
	number int
}

// NewPlanner returns a planner for the tensors of a graph.
func NewPlanner(g *lazy.Graph) *Planner {
	return &Planner{graph: g, weights: map[any]*lazy.Tensor{}}
}

// cached returns the weights that have the given key, and builds them if necessary.
func (p *Planner) cached(key any, build func() *lazy.Tensor) *lazy.Tensor {
	p.mu.Lock()
	defer p.mu.Unlock()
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
