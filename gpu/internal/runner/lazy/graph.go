// Package lazy defers operations on tensors, so that it can fuse them and reuse their memory.
//
// An operation only adds a node to a graph. The graph runs on the runner's machine when a result is read, or when
// enough work has gathered. Go's garbage collector then tells which tensors the program can still reach. All readers of
// any other tensor are in the graph, so it is fused into its reader, or freed after the last one.
//
// The bits of a result depend neither on fusion nor on the layout in memory. Callers check shapes and resolve negative
// axes. Errors travel through package abort. A Graph and its tensors are safe for concurrent use.
//
// # Terms
//
//   - A node is pending until the graph runs, and resident while its result is on the device.
//   - A handle is the *Tensor that the program holds. The graph refers to it weakly, so that it can be collected.
//   - A reader of a node is a pending node that has it as an input.
//   - A command is one kernel launch. The kernel array_map runs a small stack program for each element.
//   - To fuse a node is to compute it inside its reader's command, so that its result never reaches memory.
//   - A temporary is a small result that is assumed to be unreachable. It is computed again if that was wrong.
//   - To speculate is to treat most small results of a full graph as temporaries, which saves a garbage collection.
//   - A launch runs an own kernel, whose items may fault. That fails the tensors that depend on it.
//   - A value is a strided view of device memory, which holds a node's result.
package lazy

import (
	"sync"
	"sync/atomic"
	"weak"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

const (
	// The graph runs once it has maxPendingNodes nodes, or maxPendingLen elements to compute. The second limit is about
	// a second of work on a CPU, so a module's progress reports are never far ahead of its real work.
	maxPendingNodes = 2048
	maxPendingLen   = 1 << 31
)

// A Graph holds the tensors of one device.
type Graph struct {
	mu      sync.Mutex
	device  machine.Device
	machine *machine.Machine
	checker kernel.Checker
	err     error // the first failure of the device, after which no tensor is valid
	// isScoped says that the graph comes from On.
	isScoped bool
	current  *recipe // of the result that is being allocated

	launches
	launching int        // the number of the launch whose node is being evaluated
	recording *recording // nil outside a block of Scan

	instructions *instructions
	expression   expression // is reused for each elementwise command

	pending  []*node  // in the order of their creation, so that a node follows its inputs
	resident []*node  // computed, and reachable at the last collection
	spare    []*node  // zeroed, for reuse
	operands []*value // is reused for the inputs of each computeFunc

	pendingLen     int
	uncollectedLen int
	uploadedLen    int // since the last run
	temporaries    int // since the last collection
	speculation    speculation
}

// A Tensor is the program's handle of an immutable tensor.
type Tensor struct {
	graph *Graph
	recipe
	// These fields are guarded by the graph's lock.
	node    *node     // is nil if the result was taken for a temporary, and has to be computed again
	inputs  []*Tensor // kept only while the result may have to be computed again
	room    [maxOperands]*Tensor
	token   *runToken // set if a speculative run has treated the tensor as a temporary
	isNamed bool      // the program uses it beyond one expression, so it is no temporary

	sortFlags uint16 // of a result of Sort, with isSorted
	isTraced  bool   // see Placeholder; it never changes

	cast atomic.Pointer[Tensor] // the last conversion of a constant, which a loop needs again

	// Extremes is where a caller may keep the least and the greatest element.
	Extremes atomic.Pointer[[2]float64]
}

// A recipe describes an operation, apart from its inputs.
type recipe struct {
	shape   []int
	len     int
	dtype   kernel.DType
	kind    kind
	compute computeFunc // set for a view or a general operation
	axis    int         // along which the inputs are joined
	op      *operation  // set for an elementwise operation or a constant
}

// A kind says how the graph computes a node.
type kind uint8

const (
	general     kind = iota // by its computeFunc
	view                    // by compute too, and usually without a command
	constant                // as part of its readers' commands
	elementwise             // by array_map, together with the inputs that are fused into it
	joined                  // by putting its inputs one after the other
	replaced                // by writing its second input to a part of its first, which its computeFunc selects
	launched                // by an own kernel, which its computeFunc requests
)

// A node is an operation and its result. Its only strong reference to a Tensor is the owner field, which is cleared
// when the graph runs, so a node does not keep a tensor from being garbage-collected.
type node struct {
	recipe
	inputs []*node
	room   [maxOperands]*node // saves most nodes an allocation for their inputs

	owner  *Tensor              // until the graph runs
	handle weak.Pointer[Tensor] // from then on, unless the result is a temporary

	unreachable bool // the program has dropped the handle, or the result is a temporary
	readers     int  // pending nodes that have yet to read the result
	fitsReader  bool // one of them can fuse it
	launch      int  // the number of the latest launch on which the result depends, or of one that has failed

	value *value // the result, once it is computed
	term  term   // valid for an elementwise node or a constant, until it has a value
}

// A computeFunc issues the commands of a node. It must not capture a Tensor, which could then never be collected.
type computeFunc func(g *Graph, in []*value) *value

// New returns an empty graph.
func New(device machine.Device, target machine.Target) *Graph {
	g := &Graph{device: device, instructions: new(instructions)}
	g.machine = machine.New(watchedDevice{g})
	g.machine.Target, g.machine.DropsOutgrown = target, true
	return g
}

// Target returns the kind of device that the graph's commands should suit.
func (g *Graph) Target() machine.Target { return g.machine.Target }

// Shape returns the lengths of the axes. The caller must not modify them.
func (t *Tensor) Shape() []int { return t.shape }

// DType returns the type of the elements.
func (t *Tensor) DType() kernel.DType { return t.dtype }

// Len returns the number of elements.
func (t *Tensor) Len() int { return t.len }

// IsTraced reports whether t depends on a placeholder.
func (t *Tensor) IsTraced() bool { return t.isTraced }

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

func (g *Graph) newTensor(k kind, dtype kernel.DType, shape []int) *Tensor {
	return &Tensor{graph: g, kind: k, dtype: dtype, shape: shape, len: array.Count(shape)}
}

// compute adds a node whose commands f issues, and returns its tensor.
func (g *Graph) compute(dtype kernel.DType, shape []int, f computeFunc, inputs ...*Tensor) *Tensor {
	return g.computeHeavy(dtype, shape, array.Count(shape), f, inputs...)
}

// computeHeavy adds a node for an expensive operation, such as a matmul, whose commands f issues, and returns its
// tensor. Its work, expressed as a number of elementwise results, counts towards the limit at which the graph runs.
func (g *Graph) computeHeavy(dtype kernel.DType, shape []int, work int, f computeFunc, inputs ...*Tensor) *Tensor {
	t := g.newTensor(general, dtype, shape)
	t.compute = f
	return g.add(t, work, inputs)
}

// add makes a new tensor pending, runs the graph if it is full, and returns the tensor. An empty tensor becomes a
// constant instead, so that no kernel sees it.
func (g *Graph) add(t *Tensor, work int, inputs []*Tensor) *Tensor {
	if t.len == 0 {
		return g.Zeros(t.dtype, t.shape...)
	}
	t.inputs = append(t.room[:0], inputs...)
	for _, input := range inputs {
		t.isTraced = t.isTraced || input.isTraced
	}
	if t.isTraced {
		return t
	}
	g.mu.Lock()
	g.enqueue(t)
	g.pendingLen += work
	isDue := len(g.pending) >= maxPendingNodes || g.pendingLen >= maxPendingLen || g.err != nil
	g.mu.Unlock()
	if isDue && !g.isScoped {
		g.locked(g.run)
	}
	return t
}

// enqueue gives a tensor a pending node. It does the same for inputs that were dropped as temporaries.
func (g *Graph) enqueue(t *Tensor) {
	n := g.newNode()
	n.recipe = t.recipe
	n.owner = t
	n.inputs = n.room[:0]
	for _, input := range t.inputs {
		if input.node == nil {
			g.revive(input)
		}
		n.launch = max(n.launch, input.node.launch)
	}
	if n.kind == launched {
		g.count++
		n.launch = g.count
	}
	if len(g.failures) > 0 && g.inheritsFailure(t, n) {
		return
	}
	for _, input := range t.inputs {
		n.inputs = append(n.inputs, input.node)
		input.node.readers++
		input.node.fitsReader = n.canFuse(input.node)
	}
	t.node = n
	g.pending = append(g.pending, n)
}

// inheritsFailure reports whether an input of t has failed. If so, t gets a node that is never computed.
func (g *Graph) inheritsFailure(t *Tensor, n *node) bool {
	for _, input := range t.inputs {
		if g.errorOf(input.node.launch) != nil {
			*n = node{launch: input.node.launch}
			t.node, t.inputs = n, nil
			return true
		}
	}
	return false
}

func (g *Graph) newNode() *node {
	last := len(g.spare) - 1
	if last < 0 {
		return new(node)
	}
	n := g.spare[last]
	g.spare = g.spare[:last]
	return n
}

// canFuse reports whether n can compute an input in its own commands, and needs each element only once.
func (n *node) canFuse(input *node) bool {
	if input.kind == joined {
		return n.kind == joined
	}
	return n.kind == joined || n.kind == replaced && input != n.inputs[0] || n.kind == elementwise && n.len == input.len
}

// run submits the commands of all pending nodes whose results can still be read.
func (g *Graph) run() {
	g.findUnreachable()
	for _, n := range g.pending {
		if n.isNeeded() {
			g.evaluate(n)
		}
	}
	for _, n := range g.pending {
		if n.unreachable {
			*n = node{}
			g.spare = append(g.spare, n)
		} else {
			n.forgetOperation()
			g.resident = append(g.resident, n)
		}
	}
	clear(g.pending)
	g.pending = g.pending[:0]
	g.pendingLen, g.uploadedLen = 0, 0
	g.machine.Flush()
	g.settled = g.count
	if g.temporaries >= max(maxTemporaries, len(g.resident)) {
		g.collect()
		g.sweep()
	}
}

// forgetOperation drops a computed node's operation and inputs, and keeps only its result.
func (n *node) forgetOperation() {
	n.kind = general
	n.compute = nil
	n.inputs = nil
	clear(n.room[:])
	n.term = term{}
}

// evaluate issues the commands that compute n, unless n can be left to be fused into its reader.
func (g *Graph) evaluate(n *node) {
	if (n.kind == joined || n.kind == elementwise && n.measure()) && n.canWait() {
		return
	}
	mark := g.machine.Mark()
	g.current, g.launching = &n.recipe, n.launch
	switch n.kind {
	case elementwise:
		g.fuse(n)
	case joined:
		g.join(n)
	case replaced:
		g.replace(n)
	default:
		in := g.operands[:0]
		for _, input := range n.inputs {
			in = append(in, g.take(input))
		}
		g.setValue(n, n.compute(g, in))
		g.operands = in
		if !n.isNeeded() { // This launch has run only for its faults.
			g.machine.Release(n.value.memory)
		}
	}
	g.machine.Collect(mark)
}

func (g *Graph) setValue(n *node, v *value) {
	n.value = v
	g.machine.Retain(v.memory)
}

// take returns the result of n to one of its readers, and counts that reader as finished.
func (g *Graph) take(n *node) *value {
	if n.kind == constant {
		return g.express(n)
	}
	if n.value == nil {
		g.setValue(n, g.express(n))
	}
	g.finishReading(n)
	return n.value
}

// finishReading counts off one reader of n. The last one may overwrite the result, unless the program can reach it.
func (g *Graph) finishReading(n *node) {
	n.readers--
	if !n.isNeeded() {
		g.machine.Release(n.value.memory)
	}
}
