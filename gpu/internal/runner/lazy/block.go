package lazy

import (
	"runtime"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

// A block is a number of steps that read their state from fixed memory, and write the next state back to it.
type block struct {
	*template
	size    int
	state   []*Tensor
	indices *Tensor   // of the block's steps
	all     *Tensor   // the indices of all blocks
	kept    []*Tensor // of all blocks
	targets []*value  // those of kept that have elements
}

// repeatBlock runs up to so many blocks of steps from the first on, and at least one. It returns the state after them,
// their kept tensors, and the number of the next step.
func (g *Graph) repeatBlock(p *template, first, size, blocks int, start []*Tensor) (state, kept []*Tensor, next int) {
	b := &block{template: p, size: size, indices: g.Empty(kernel.I32, size)}
	b.all = g.Arange(size * blocks).add(g.Integer(kernel.I32, int64(first)))
	for _, t := range start {
		b.state = append(b.state, g.Empty(t.dtype, t.shape...))
	}
	for _, t := range p.Kept {
		b.kept = append(b.kept, g.Empty(t.dtype, slices.Concat([]int{size * blocks}, t.shape)...))
	}
	// The block must not free or overwrite these, which is so for as long as they are reachable and no temporaries.
	given := slices.Concat(p.outer, start, []*Tensor{b.all})
	for _, t := range given {
		t.Eval()
	}
	g.locked(func() {
		g.run()
		for i, t := range start {
			mark := g.machine.Mark()
			t.node.readers++
			g.store(b.state[i].node.value, g.take(t.node))
			g.machine.Collect(mark)
		}
		g.machine.Flush()
		g.recording = new(recording)
		defer func() { g.recording = nil }()
		earlier := g.count
		blocks = g.runBlocks(b, blocks)
		for _, t := range slices.Concat(b.state, b.kept) {
			if g.count > earlier {
				t.node.launch = g.count
			}
		}
		g.settled = g.count
	})
	runtime.KeepAlive(given)
	for _, t := range b.kept {
		kept = append(kept, t.Range(0, 0, size*blocks))
	}
	return b.state, kept, first + size*blocks
}

// runBlocks runs the first block, and has the host repeat it if that is possible. It returns the number of blocks.
func (g *Graph) runBlocks(b *block, blocks int) int {
	g.copyWords(b.indices.node.value, b.all.node.value, b.size)
	copies := g.queueBlock(b)
	g.machine.Flush()
	r, hasKernels := g.recording, len(g.recording.requests) > 0
	if r.isImpure || r.lists > 1 || hasKernels && g.errorOf(g.count) != nil {
		return 1 // Beside steps that fill several lists, the module's work does not matter.
	}
	advance := func(withFlags bool) {
		moveOn(&r.cmds[0], kernel.AdvanceA, withFlags)
		for i := range copies {
			moveOn(&r.cmds[len(r.cmds)-1-i], kernel.AdvanceDst, withFlags)
		}
	}
	if hasKernels {
		advance(true)
		abort.On(g.repeatList(r.cmds, r.requests, blocks-1))
		return blocks
	}
	// A module without kernels must not import launch, which only some providers offer.
	for range blocks - 1 {
		advance(false)
		_, err := g.device.Submit(r.cmds)
		abort.On(err)
	}
	return blocks
}

// moveOn gives a copy its operands in the next block. With its flag, the host does so for further blocks.
func moveOn(c *kernel.Command, flag uint16, keepsFlag bool) {
	c.Flags = flag
	c.Advance(1)
	if keepsFlag {
		c.Flags = flag
	}
}

// queueBlock queues the commands of a block. They end with a number of copies to the kept tensors, which it returns.
func (g *Graph) queueBlock(b *block) (copies int) {
	add := func(t *Tensor, inputs []*Tensor) {
		t.inputs = inputs
		g.enqueue(t)
	}
	state, parts := b.state, make([][]*Tensor, len(b.kept))
	for i := range b.size {
		index := g.newTensor(view, kernel.I32, nil)
		index.compute = func(_ *Graph, in []*value) *value { return in[0].window(i, nil) }
		add(index, []*Tensor{b.indices})
		var results []*Tensor
		state, results = b.instantiate(add, index, state)
		for j, t := range results {
			parts[j] = append(parts[j], t)
		}
	}
	// This node reads all results, so every other node of the block is unreachable.
	last := g.newTensor(general, kernel.I32, nil)
	last.compute = func(g *Graph, in []*value) *value {
		g.storeState(b.state, in[:len(state)])
		for i, part := range in[len(state):] {
			g.copyWords(b.targets[i], part, wordsFor(part.dtype(), part.len))
		}
		return b.indices.node.value
	}
	results := slices.Clone(state)
	for i, t := range b.kept {
		if t.len > 0 {
			stack := g.newTensor(joined, t.dtype, slices.Concat([]int{b.size}, t.shape[1:]))
			add(stack, parts[i])
			results, b.targets = append(results, stack), append(b.targets, t.node.value)
		}
	}
	add(last, results)
	g.runOnly(last.node)
	g.machine.Release(last.node.value.memory)
	clear(g.pending)
	g.pending = g.pending[:0]
	return len(b.targets)
}

// storeState writes the next state to the memory of the old one, of which it may be a view.
func (g *Graph) storeState(state []*Tensor, next []*value) {
	for i, v := range next {
		isOld := func(t *Tensor) bool { return t.node.value.sharesMemory(v) }
		if v != state[i].node.value && slices.ContainsFunc(state, isOld) {
			next[i] = g.copied(v)
		}
	}
	for i, v := range next {
		if v != state[i].node.value {
			g.store(state[i].node.value, v)
		}
	}
}
