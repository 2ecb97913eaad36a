package lazy

import (
	"runtime"
	"slices"
	"weak"
)

// The graph learns from a weak pointer whether the program still holds a tensor. In a module, such a pointer costs
// more than computing a small tensor, and most results in a loop are only parts of an expression. A small result that
// looks like that is therefore a temporary: the graph takes it for unreachable without asking. Its handle keeps its
// recipe and its inputs, so it can be computed again if the program does come back to it.

const (
	// maxUncollectedLen is the number of new elements from which a garbage collection saves more than it costs.
	maxUncollectedLen = 1 << 20
	// nodeLen is the least that a node counts towards that limit, so that small tensors are collected too.
	nodeLen = maxUncollectedLen / 1024
	// maxTemporaryLen limits a temporary and each of its inputs, which its handle may keep in the device's memory.
	maxTemporaryLen = 1 << 15
)

func (n *node) isTemporary() bool {
	isUsedUp := n.kind == view && n.readers > 0 || n.kind == elementwise && n.readers == 1 && n.fitsReader
	if !isUsedUp || n.owner.isNamed || n.len > maxTemporaryLen {
		return false
	}
	for _, input := range n.inputs {
		if input.len > maxTemporaryLen {
			return false
		}
	}
	return true
}

// revive makes a former temporary pending again. It is then no temporary, so nothing is computed more than twice.
func (g *Graph) revive(t *Tensor) {
	t.isNamed = true
	g.enqueue(t)
}

// findUnreachable marks the nodes that only pending ones can still read, and takes back the readers that are not needed
// themselves. In a module the collector is deterministic, so every attempt at a task, and every check of it, issues
// the same commands.
func (g *Graph) findUnreachable() {
	for _, n := range g.pending {
		n.disown()
	}
	collects := g.uncollectedLen >= maxUncollectedLen
	if collects {
		runtime.GC()
		g.uncollectedLen = 0
		for _, n := range g.resident {
			n.unreachable = n.handle.Value() == nil
		}
	}
	for _, n := range slices.Backward(g.pending) {
		if collects && !n.unreachable {
			n.unreachable = n.handle.Value() == nil
		}
		for _, input := range n.inputs {
			if n.isNeeded() {
				input.fitsReader = n.canFuse(input)
			} else {
				input.readers--
			}
		}
	}
	if collects {
		g.sweep()
	}
}

// disown drops the references that would keep the handle of n, or those of its inputs, reachable.
func (n *node) disown() {
	t := n.owner
	if n.isTemporary() {
		n.unreachable = true
		t.node = nil
	} else {
		n.handle = weak.Make(t)
		t.inputs = nil
		clear(t.room[:])
	}
	n.owner = nil
}

func (n *node) isNeeded() bool { return !n.unreachable || n.readers > 0 }

// sweep forgets the unreachable results of earlier runs. Those with a pending reader are freed after it.
func (g *Graph) sweep() {
	defer g.machine.Collect(g.machine.Mark())
	g.resident = slices.DeleteFunc(g.resident, func(n *node) bool {
		if !n.isNeeded() {
			g.machine.Release(n.value)
		}
		return n.unreachable
	})
}
