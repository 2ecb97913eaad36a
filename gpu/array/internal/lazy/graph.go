// Package lazy defers operations on float32 tensors, so that it can fuse them and reuse their memory.
//
// An operation only adds a node to a graph. The graph runs on the runner's machine when a result is read, or when
// enough work has gathered. Go's garbage collector then tells which tensors the program can still reach. All readers of
// any other tensor are in the graph, so it is fused into its reader, or freed after the last one.
//
// The bits of a result depend neither on fusion nor on the layout in memory. Callers check shapes and resolve negative
// axes. Errors travel through package abort. A Graph and its tensors are safe for concurrent use.
package lazy

import (
	"runtime"
	"slices"
	"sync"
	"weak"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
)

const (
	// The graph runs once it has so many nodes, or so many elements to compute. The second limit is about a second on a
	// CPU, which keeps a module's progress reports close to the truth.
	maxPendingNodes = 1024
	maxPendingLen   = 1 << 31
	// maxUncollectedLen is the number of new elements from which a garbage collection saves more than it costs.
	maxUncollectedLen = 1 << 20
	// nodeLen is the least that a node counts towards that limit, so that small tensors are collected too.
	nodeLen = maxUncollectedLen / maxPendingNodes
)

// A Graph holds the tensors of one device.
type Graph struct {
	mu      sync.Mutex
	machine *machine.Machine
	err     error // the first failure of the device, after which no tensor is valid
	current []int // the shape of the result that is being allocated

	pending  []*node // in the order of their creation, so that a node follows its inputs
	resident []*node // computed, and reachable at the last collection

	pendingLen     int
	uncollectedLen int
	uploadedLen    int // since the last run
}

// A Tensor is the program's handle of an immutable tensor. The graph refers to it only weakly.
type Tensor struct {
	graph *Graph
	node  *node
}

// A node is an operation and its result.
type node struct {
	shape  []int
	inputs []*node
	handle weak.Pointer[Tensor]

	compute computeFunc // nil for an elementwise operation or a constant
	op      operation   // used instead of compute

	unreachable bool  // the program has dropped the handle
	readers     int   // pending nodes that have yet to read the result
	reader      *node // one of them

	value *machine.Value // the result, once it is computed
	term  *term          // the result while it waits to be fused into its reader
}

// A computeFunc issues the commands of a node. It may donate its inputs, and must not refer to a Tensor.
type computeFunc func(m *machine.Machine, in []*machine.Value) *machine.Value

// New returns an empty graph.
func New(device machine.Device, target machine.Target) *Graph {
	m := machine.New(device)
	m.Target = target
	m.DropsOutgrown = true
	return &Graph{machine: m}
}

// Shape returns the lengths of the axes. The caller must not modify them.
func (t *Tensor) Shape() []int { return t.node.shape }

// Len returns the number of elements.
func (t *Tensor) Len() int { return array.Count(t.Shape()) }

// locked calls do with exclusive use of the machine.
func (g *Graph) locked(do func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err == nil {
		if err := abort.Catch(do); err != nil {
			g.err = g.explain(err)
		}
	}
	abort.On(g.err)
}

// compute adds a node that is not elementwise.
func (g *Graph) compute(shape []int, f computeFunc, inputs ...*Tensor) *Tensor {
	return g.add(&node{shape: shape, compute: f}, array.Count(shape), inputs...)
}

// add returns the handle of a new node, whose work is like that of computing the given number of elements. An empty
// result becomes a constant, so that no kernel sees it.
func (g *Graph) add(n *node, work int, inputs ...*Tensor) *Tensor {
	if array.Count(n.shape) == 0 {
		return g.Full(0, n.shape...)
	}
	t := g.newHandle(n)
	g.locked(func() {
		n.inputs = make([]*node, len(inputs))
		for i, input := range inputs {
			n.inputs[i] = input.node
		}
		g.pending = append(g.pending, n)
		g.pendingLen += work
		g.uncollectedLen += max(work, nodeLen)
		if len(g.pending) >= maxPendingNodes || g.pendingLen >= maxPendingLen {
			g.run()
		}
	})
	return t
}

func (g *Graph) newHandle(n *node) *Tensor {
	t := &Tensor{g, n}
	n.handle = weak.Make(t)
	return t
}

// run submits the commands of all pending nodes whose results can still be read.
func (g *Graph) run() {
	collects := g.uncollectedLen >= maxUncollectedLen
	if collects {
		g.findUnreachable()
	}
	g.countReaders()
	if collects {
		g.sweep()
	}
	for _, n := range g.pending {
		if n.isNeeded() {
			g.evaluate(n)
		}
		if !n.unreachable {
			g.resident = append(g.resident, n)
		}
		n.inputs, n.compute = nil, nil
	}
	clear(g.pending)
	g.pending = g.pending[:0]
	g.pendingLen, g.uploadedLen = 0, 0
	g.machine.Flush()
}

// findUnreachable marks the nodes whose handles are garbage. In a module the collector is deterministic, so every
// attempt at a task, and every check of it, issues the same commands.
func (g *Graph) findUnreachable() {
	runtime.GC()
	g.uncollectedLen = 0
	for _, n := range slices.Concat(g.resident, g.pending) {
		n.unreachable = n.handle.Value() == nil
	}
}

func (g *Graph) countReaders() {
	for _, n := range slices.Backward(g.pending) {
		if !n.isNeeded() {
			continue
		}
		for _, input := range n.inputs {
			input.readers++
			input.reader = n
		}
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

func (g *Graph) evaluate(n *node) {
	m := g.machine
	defer m.Collect(m.Mark())
	g.current = n.shape
	if n.compute == nil {
		g.fuse(n)
		return
	}
	in := make([]*machine.Value, len(n.inputs))
	for i, input := range n.inputs {
		in[i] = input.value
		if input.isConstant() {
			in[i] = m.Express(input.op.encode(nil)).Expand(input.shape)
		}
		g.finishReading(input)
	}
	n.value = n.compute(m, in)
	m.Retain(n.value)
}

// finishReading counts off one reader of n. The last one may overwrite the result, unless the program can reach it.
func (g *Graph) finishReading(n *node) {
	n.readers--
	n.reader = nil
	if !n.isNeeded() {
		g.machine.Release(n.value)
		n.value, n.term = nil, nil
	}
}
