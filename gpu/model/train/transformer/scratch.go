package transformer

import (
	"errors"
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
)

const (
	// activationBudget is the memory in bytes for the activations that the layers keep for the backward pass. The layers
	// that do not fit are computed twice. It is a constant, so that a task costs the same on every device.
	activationBudget = 8 << 30
	// logitsBudget is the memory in bytes for the logits, which are computed for some rows at a time.
	logitsBudget = 512 << 20
	// regionUnit is the number of words to which the size of a region is rounded up.
	regionUnit = 64
)

// ErrMemory is wrapped by the error of a device that cannot allocate the activations.
var ErrMemory = errors.New("the activations do not fit in device memory")

// scratch tracks the buffers of activations and their gradients, which hold nothing between steps.
type scratch struct {
	regions []region
	slots   int // size of the largest pass that fits
	free    func(kernel.Buffer)
	budget  uint64 // replaces activationBudget, unless it is zero
	// The first shared layers use the same activations, so the backward pass has to recompute them.
	shared int
}

// A region is a buffer that holds some tensors. There are several, because some drivers limit the size of a buffer.
type region struct {
	buffer       kernel.Buffer
	words, dirty uint64 // dirty counts the words that have been in use since the last Clear
}

// Clear zeroes the activations and their gradients. They are most of a network's writable memory, and a snapshot omits
// memory that is zero.
func (n *Network) Clear() error {
	for i := range n.scratch.regions {
		if r := &n.scratch.regions[i]; r.dirty > 0 {
			n.zero(at(r.buffer, 0), int(r.dirty/regionUnit), regionUnit)
			r.dirty = 0
		}
	}
	return n.submit()
}

// Release passes the buffers of activations and their gradients to free, which also keeps a snapshot small. From then
// on, the network allocates them only for the largest pass of a batch, and calls free again when it needs larger ones.
func (n *Network) Release(free func(kernel.Buffer)) {
	for _, r := range n.scratch.regions {
		free(r.buffer)
	}
	n.scratch.regions, n.scratch.slots, n.scratch.free = nil, 0, free
}

// allocateScratch makes sure that the regions fit a pass with the given number of slots.
func (n *Network) allocateScratch(slots int) error {
	if slots <= n.scratch.slots {
		return nil
	}
	n.Release(n.scratch.free) // Before the first Release, this point is reached only while there are no buffers.
	n.scratch.shared = n.sharedLayers()
	for _, words := range n.place(slots) {
		b, err := n.dev.Alloc(4 * max(words, 1))
		if err != nil {
			return fmt.Errorf("%w (%d tokens in a pass): %w", ErrMemory, slots, err)
		}
		n.scratch.regions = append(n.scratch.regions, region{buffer: b, words: words})
	}
	n.scratch.slots = slots
	return nil
}

// sharedLayers returns how many layers must share their activations to stay within the budget.
func (n *Network) sharedLayers() int {
	if len(n.layers) == 0 {
		return 0
	}
	budget := n.scratch.budget
	if budget == 0 {
		budget = activationBudget
	}
	slots, measure := n.capacity(), placer{sizes: []uint64{0}}
	n.placeLayer(&measure, &n.layers[0], slots)
	inputs := 4 * uint64(len(n.layers)) * uint64(slots) * uint64(n.Dim)
	sets := max(1, (budget-min(budget, inputs))/(4*measure.sizes[0]))
	return len(n.layers) + 1 - int(min(sets, uint64(len(n.layers))))
}

// A placer lays out tensors in regions, and measures the regions.
type placer struct {
	regions []region // empty while only measuring
	sizes   []uint64
}

// next places a tensor after the previous one.
func (p *placer) next(rows, columns int) kernel.Operand {
	i := len(p.sizes) - 1
	o := kernel.Operand{Offset: 4 * p.sizes[i]}
	p.sizes[i] += (uint64(rows)*uint64(columns) + regionUnit - 1) / regionUnit * regionUnit
	if i < len(p.regions) {
		o.Buffer, p.regions[i].dirty = p.regions[i].buffer, max(p.regions[i].dirty, p.sizes[i])
	}
	return o
}

// first places a tensor at the start of a new region.
func (p *placer) first(rows, columns int) kernel.Operand {
	p.sizes = append(p.sizes, 0)
	return p.next(rows, columns)
}

// place lays out the tensors of a pass with t slots, and returns the words that it uses of each region. No size shrinks
// as t grows. A small pass uses only the start of each region, so Clear has little to do.
func (n *Network) place(t int) []uint64 {
	p := placer{regions: n.scratch.regions}
	for i := range n.layers {
		l := &n.layers[i]
		if l.in = p.first(t, n.Dim); i == 0 || i >= n.scratch.shared {
			n.placeLayer(&p, l, t)
		} else {
			l.activations = n.layers[0].activations
		}
	}
	dim, heads, kvDim := n.Dim, n.Heads*n.Head, n.KVHeads*n.Head
	qkv, g := heads+2*kvDim, &n.grad
	n.last, n.normed, n.scored, n.rowLosses = p.first(t, dim), p.next(t, dim), p.next(t, dim), p.next(t, 1)
	n.product, n.logits = p.first(t, n.Hidden), p.first(min(t, n.logitRows()), n.Vocab)
	g.x, g.normed, g.norm = p.first(t, dim), p.next(t, dim), p.next(t+1, dim)
	g.product, g.gates = p.first(t, n.Hidden), p.first(2*t, n.Hidden)
	g.qkv, g.attended = p.first(t, qkv), p.next(t+1, heads)
	if n.lora.Rank > 0 {
		g.rawQ, g.rawK, g.lowRank = p.first(t+1, heads), p.next(t+1, kvDim), p.next(t, n.lora.Rank)
		if n.batch > 1 {
			n.reordered, n.reorderedHeads = p.first(t, qkv), p.next(t, heads)
		}
		if !n.kernels.Has(kernel.GemmGGUFBack) {
			n.dequantized = p.first(kernel.ChainLength, max(dim, heads, n.Hidden, n.spec.LayerEmbedding))
		}
	}
	if n.splitsAttention(t) {
		n.chunk, g.chunk = p.first(t, qkv), p.next(t, qkv)
	}
	n.placeOptional(&p, t)
	return p.sizes
}

// placeOptional lays out the tensors that a Llama model does not need.
func (n *Network) placeOptional(p *placer, t int) {
	if n.spec.Norms != arch.PreNorm || n.spec.Scales != (arch.Scales{}) {
		n.grad.branch, n.factors = p.first(t+1, n.Dim), p.next(1, max(n.Dim, n.Vocab, t, n.Layers*n.spec.LayerEmbedding))
	}
	if n.spec.LogitSoftCap != 0 {
		n.uncapped = p.first(min(t, n.logitRows()), n.Vocab)
	}
	if n.spec.MixedLayers {
		n.placeMixed(p, t)
	}
	if n.hasMasks {
		n.placeMasked(p, t)
	}
}

func (n *Network) placeLayer(p *placer, l *layer, t int) {
	heads, kvDim := n.Heads*n.Head, n.KVHeads*n.Head
	l.activations = activations{
		qkv: p.next(t, heads+2*kvDim), attended: p.next(t, heads), afterAttn: p.next(t, n.Dim),
		g: p.next(t, n.Hidden), u: p.next(t, n.Hidden),
	}
	if l.normQ.Exists() || l.normK.Exists() {
		l.rawQ, l.rawK = p.next(t, heads), p.next(t, kvDim)
	}
	if l.postAtt.Exists() {
		l.rawAtt, l.rawFFN = p.next(t, n.Dim), p.next(t, n.Dim)
	}
	if n.spec.MixedLayers {
		l.rawV, l.rawGate, l.rawInput = p.next(t, kvDim), p.next(t, n.spec.LayerEmbedding), p.next(t, n.Dim)
	}
	for i := range l.lowRank {
		l.lowRank[i] = p.next(t, n.lora.Rank)
	}
}

// logitRows returns the number of rows whose logits are computed at a time.
func (n *Network) logitRows() int { return max(1, logitsBudget/4/n.Vocab/tileRows) * tileRows }

// ScratchBytes returns the memory that the activations and their gradients have now. It also returns a bound for a
// trainer that keeps all of them for one sequence of the greatest length, as older finetune modules do.
func (n *Network) ScratchBytes() (now, unbatched uint64) {
	for _, r := range n.scratch.regions {
		now += 4 * r.words
	}
	const tile = 4 << 20 // dequantised weights
	heads, kvDim := n.Heads*n.Head, n.KVHeads*n.Head
	perLayer := 4*n.Dim + 2*heads + 2*kvDim + 3*n.Hidden + projections*n.lora.Rank
	if len(n.layers) > 0 && n.layers[0].normQ.Exists() {
		perLayer += heads + kvDim
	}
	rest := n.Vocab + 5*n.Dim + 3*heads + 3*kvDim + 3*n.Hidden + n.lora.Rank
	return now, tile + 4*uint64(n.length+1)*(uint64(len(n.layers))*uint64(perLayer)+uint64(rest))
}
