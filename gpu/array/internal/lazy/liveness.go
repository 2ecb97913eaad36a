package lazy

import (
	"runtime"
	"slices"
	"weak"
)

// The graph learns from a weak pointer and a garbage collection whether the program still holds a tensor. In a module,
// those cost more than computing a small tensor. The graph therefore takes some small results for temporaries, which
// count as unreachable without asking. The handle of a temporary keeps its recipe and its inputs, so it can be computed
// again if the program does come back to it.
//
// A result that is only a part of one expression is always a temporary. In a loop that fills the graph, so is every
// result that has a reader, apart from the newest. That speculation pauses if the program turns out to keep them.

const (
	// maxUncollectedLen is the number of new elements from which a garbage collection saves more than it costs.
	maxUncollectedLen = 1 << 20
	// nodeLen is the least that a node counts towards that limit, so that small tensors are collected too.
	nodeLen = maxUncollectedLen / 1024
	// After so many temporaries the graph collects between two runs, when it has no pending nodes to mark. Go would soon
	// start a collection of its own, which slows every operation while it lasts.
	maxTemporaries = 5 * maxPendingNodes / 2
	// maxTemporaryLen limits a temporary and each of its inputs, which its handle may keep in the device's memory.
	maxTemporaryLen = 1 << 15

	// The variables of a loop are likely to be among so many of the newest nodes.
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
	// runs has the token of each speculative run that was still held at the last collection, and of each since.
	runs []weak.Pointer[runToken]
	held int // at the last collection
}

// A runToken is reachable as long as a handle is that a run has speculated on. Its pointer keeps Go from combining it
// with other small objects.
type runToken struct{ _ *byte }

// begin decides whether a run with so many nodes may guess that its results are unreachable, without a garbage
// collection. If so, it returns a token for the handles of those results, and otherwise nil.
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

// review counts the runs that are still held after a collection.
func (s *speculation) review() {
	s.runs = slices.DeleteFunc(s.runs, func(token weak.Pointer[runToken]) bool { return token.Value() == nil })
	s.held = len(s.runs)
}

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

func (n *node) isPartOfExpression() bool {
	return n.kind == view || n.kind == elementwise && n.readers == 1 && n.fitsReader
}

// revive makes a former temporary pending again. It is then no temporary, so nothing is computed more than twice.
func (g *Graph) revive(t *Tensor) {
	t.isNamed = true
	t.token = nil
	g.speculation.revived++
	g.enqueue(t)
}

// disown drops the references to the handles of the pending nodes. It leaves each either a temporary or a weak pointer.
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
			g.uncollectedLen += max(n.len, nodeLen)
		}
		n.owner = nil
	}
}

// findUnreachable marks the nodes that only pending ones can still read, and takes back the readers that are not needed
// themselves. In a module the collector is deterministic, so every attempt at a task, and every check of it, issues
// the same commands.
func (g *Graph) findUnreachable() {
	g.disown()
	if g.uncollectedLen < maxUncollectedLen {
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
