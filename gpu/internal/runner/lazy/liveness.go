package lazy

import (
	"runtime"
	"slices"
	"weak"
)

// The graph learns from a weak pointer and a garbage collection whether the program still holds a tensor. In a module,
// those cost more than computing a small tensor. The graph therefore treats some small results as temporaries, which it
// assumes to be unreachable without a collection. The handle of a temporary keeps its recipe and its inputs, so it can
// be computed again if the program does come back to it.
//
// A result that is only a part of one expression is always a temporary. In a loop that fills the graph, so is every
// result that has a reader, apart from the newest. That speculation pauses if the program turns out to keep them.

const (
	// maxUncollectedLen is the number of new elements from which a garbage collection saves more than it costs.
	maxUncollectedLen = 1 << 20
	// nodeLen is the least that a node counts towards that limit, so that small tensors are collected too.
	nodeLen = maxUncollectedLen / 1024
	// After maxTemporaries temporaries, the graph forces a garbage collection between two runs, when there are no
	// pending nodes to mark. Go would otherwise soon start a concurrent collection, which slows every operation while
	// it lasts.
	maxTemporaries = 5 * maxPendingNodes / 2
	// maxTemporaryLen limits a temporary and each of its inputs, which its handle may keep in the device's memory.
	maxTemporaryLen = 1 << 15

	// The newest recentNodes nodes are exempt from speculation, because a loop's variables are likely to be among them.
	recentNodes = maxPendingNodes / 16
	// Speculation pauses for pausedRuns once a run has had to compute more than maxRevived results again.
	maxRevived, pausedRuns = maxPendingNodes / 8, 32
	// It also pauses while the program holds results of maxHeldRuns speculative runs, whose recipes fill its memory.
	maxHeldRuns = 4
)

// A speculation holds what decides whether the next run may speculate.
type speculation struct {
	revived int // temporaries since the last run
	pause   int // in runs
	// runs has a token for each speculative run that the program still held at the last collection, or that came later.
	runs []weak.Pointer[runToken]
	held int // at the last collection
}

// A runToken stands for one speculative run. Every handle that the run has treated as a temporary points to it, so it
// is reachable as long as any of them is. The pointer field keeps Go's tiny allocator from combining it with other
// objects, which would delay its collection.
type runToken struct{ _ *byte }

// begin decides whether a run with the given number of nodes may guess that its results are unreachable, without a
// garbage collection. If so, it returns a token for the handles of those results, and otherwise nil.
func (s *speculation) begin(nodes int) *runToken {
	if s.revived > maxRevived {
		s.pause = pausedRuns
	}
	s.revived = 0
	s.pause = max(s.pause-1, 0)
	if nodes < maxPendingNodes || s.pause > 0 || s.held >= maxHeldRuns {
		return nil
	}
	token := new(runToken)
	s.runs = append(s.runs, weak.Make(token))
	return token
}

// review follows a garbage collection. It counts the speculative runs of which the program still holds some result.
func (s *speculation) review() {
	s.runs = slices.DeleteFunc(s.runs, func(token weak.Pointer[runToken]) bool { return token.Value() == nil })
	s.held = len(s.runs)
}

// mayBeTemporary reports whether the graph may assume, without a garbage collection, that the program has dropped the
// tensor of n. Another node must read it, and the program must not have evaluated it or come back to it before. It and
// its inputs must also be small: after a wrong guess it is computed again, so its handle keeps the inputs in the
// device's memory.
func (n *node) mayBeTemporary() bool {
	if n.readers == 0 || n.owner.isNamed || n.len > maxTemporaryLen {
		return false
	}
	for _, input := range n.inputs {
		if input.len > maxTemporaryLen {
			return false
		}
	}
	return true
}

// isPartOfExpression reports whether n looks like an intermediate result of one expression: it is a view, or an
// elementwise result that can be fused into its only reader.
func (n *node) isPartOfExpression() bool {
	return n.kind == view || n.kind == elementwise && n.readers == 1 && n.fitsReader
}

// revive makes a temporary pending again, because the program has used it after all. It is not treated as a temporary a
// second time, so nothing is computed more than twice.
func (g *Graph) revive(t *Tensor) {
	t.isNamed = true
	t.token = nil
	g.speculation.revived++
	g.enqueue(t)
}

// disown drops the pending nodes' strong references to their handles, so that the garbage collector can tell which
// tensors the program still holds. Each node either becomes a temporary or keeps a weak pointer to its handle.
func (g *Graph) disown() {
	token := g.speculation.begin(len(g.pending))
	for i, n := range g.pending {
		t := n.owner
		isGuess := token != nil && i < len(g.pending)-recentNodes
		if (isGuess || n.isPartOfExpression()) && n.mayBeTemporary() {
			n.unreachable = true
			t.node = nil
			g.temporaries++
			if isGuess {
				t.token = token
			}
		} else {
			n.handle = weak.Make(t)
			t.inputs = nil
			clear(t.room[:])
			if n.kind == view { // As a rule, it takes no memory.
				g.uncollectedLen += nodeLen
			} else {
				g.uncollectedLen += max(n.len, nodeLen)
			}
		}
		n.owner = nil
	}
}

// findUnreachable marks the nodes whose tensors the program has dropped, and stops counting unneeded nodes as readers.
// In a Wasm module the garbage collector is deterministic, so every run of a task, including a check, issues the same
// commands.
func (g *Graph) findUnreachable() {
	g.disown()
	// A collection takes longer for each result that the program keeps, so it is rarer then.
	if g.uncollectedLen < max(maxUncollectedLen, nodeLen*len(g.resident)) {
		return
	}
	g.collect()
	for _, n := range slices.Backward(g.pending) {
		n.unreachable = n.unreachable || n.handle.Value() == nil
		for _, input := range n.inputs {
			if n.isNeeded() {
				input.fitsReader = n.canFuse(input)
			} else {
				input.readers--
			}
		}
	}
	g.sweep()
}

// collect marks the unreachable results of earlier runs.
func (g *Graph) collect() {
	runtime.GC()
	g.uncollectedLen = 0
	g.temporaries = 0
	g.speculation.review()
	for _, n := range g.resident {
		n.unreachable = n.handle.Value() == nil
	}
}

// isNeeded reports whether the node has a use. A launch runs even if its result has none, because it may fault.
func (n *node) isNeeded() bool {
	return !n.unreachable || n.readers > 0 || n.kind == launched && n.value == nil
}

// sweep forgets the unreachable results of earlier runs. A result that still has a pending reader is freed once that
// reader has run.
func (g *Graph) sweep() {
	defer g.machine.Collect(g.machine.Mark())
	g.resident = slices.DeleteFunc(g.resident, func(n *node) bool {
		if !n.isNeeded() {
			g.machine.Release(n.value.memory)
		}
		return n.unreachable
	})
}
