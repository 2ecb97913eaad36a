package cuda

import (
	"math/bits"
	"unsafe"

	"idlemesh/gpu/device/internal/dl"
	"idlemesh/gpu/device/internal/simt"
)

// maxNodes limits the launches of all command lists that are remembered. It must cover a whole training step, which has
// hundreds of lists because the cost of each is limited. Otherwise every step would build its graphs again.
const maxNodes = 1 << 15

// Drivers before CUDA 12.4 (version 550) take 64 KB of device memory for each node of an executable graph, according to
// PyTorch's notes on CUDA graph trees. They get enough nodes for a decode step, which gains the most from a graph.
const (
	firstLeanDriver = 12040
	oldNodeBytes    = 64 << 10
	oldDriverNodes  = 2048
)

// maxBuiltNodes returns how many nodes all executable graphs may have with a version of the driver.
func maxBuiltNodes(driverVersion int32) int {
	if driverVersion < firstLeanDriver {
		return oldDriverNodes
	}
	return maxNodes
}

// A graphCache turns launches that repeat the same kernels on the same weights into a CUDA graph, which the driver
// starts with one call. Positions and seeds are not among their arguments, so a decode step replays its graphs
// unchanged. If a size changes, only the nodes that have it are updated. Its methods need a current context, and
// Backend.mu.
type graphCache struct {
	supported                               bool
	create, addKernelNode, instantiate      dl.Func
	setParams, launch, destroy, destroyExec dl.Func

	graphs map[uint64]*graph // keyed by a hash of the sequence; nil for one that has run only once
	nodes  int               // launches of all those sequences

	built, maxBuilt int    // nodes of the executable graphs, and their limit
	clock           uint64 // counts the launches that find has seen
}

// memory returns the most device memory that the graphs are known to take. NVIDIA gives no figure for newer drivers.
func (c *graphCache) memory() uint64 {
	if c.maxBuilt == oldDriverNodes {
		return oldDriverNodes * oldNodeBytes
	}
	return 0
}

// A graph is a chain of kernel nodes.
type graph struct {
	handle, exec uintptr // exec is zero if the driver has refused the graph
	nodes        []uintptr
	launches     []simt.Launch // what the nodes currently hold
	lastUsed     uint64        // value of graphCache.clock
}

// A nodeParams is a CUDA_KERNEL_NODE_PARAMS_v1, which the symbols without a version suffix take.
type nodeParams struct {
	function         uint64
	grid, block      [3]uint32
	sharedBytes      uint32
	arguments, extra unsafe.Pointer
}

func (c *graphCache) bind(library dl.Library) {
	c.supported = library.Require([]dl.Symbol{
		{Name: "cuGraphCreate", Func: &c.create},
		{Name: "cuGraphAddKernelNode", Func: &c.addKernelNode},
		{Name: "cuGraphInstantiateWithFlags", Func: &c.instantiate},
		{Name: "cuGraphExecKernelNodeSetParams", Func: &c.setParams},
		{Name: "cuGraphLaunch", Func: &c.launch},
		{Name: "cuGraphDestroy", Func: &c.destroy},
		{Name: "cuGraphExecDestroy", Func: &c.destroyExec},
	}) == nil
}

// find returns a graph that runs exactly these launches, or nil if they should be enqueued one by one.
func (c *graphCache) find(launches []simt.Launch) *graph {
	if len(launches) < simt.MinGraph {
		return nil
	}
	const prime = 0x100000001b3
	var key uint64
	for i := range launches {
		// The layers of a model have the same kernels, and differ in their weights, which are operand B.
		key = bits.RotateLeft64((key^launches[i].Function)*prime^launches[i].Addrs[2], 29) * prime
	}
	c.clock += uint64(len(launches))
	g, seen := c.graphs[key]
	switch {
	case !seen:
		if c.graphs == nil || c.nodes+len(launches) > maxNodes {
			c.clear()
		}
		c.graphs[key], c.nodes = nil, c.nodes+len(launches)
		return nil
	case g == nil && !c.evictFor(len(launches)):
		return nil
	case g == nil:
		g = c.build(launches)
		c.graphs[key] = g
	}
	if g.exec == 0 || !c.update(g, launches) {
		return nil
	}
	g.lastUsed = c.clock
	return g
}

// evictFor destroys unused graphs if that many more nodes would exceed the limit, and reports whether they fit then. It
// spares those of the current step: with plain LRU, a step that exceeds the limit would rebuild all its graphs each
// time.
func (c *graphCache) evictFor(nodes int) bool {
	for key, g := range c.graphs {
		if c.built+nodes <= c.maxBuilt {
			break
		}
		if g != nil && c.clock-g.lastUsed > maxNodes {
			c.release(g)
			c.graphs[key] = nil
		}
	}
	return c.built+nodes <= c.maxBuilt
}

func paramsOf(l *simt.Launch) *nodeParams {
	args := arguments(l)
	return &nodeParams{function: l.Function, grid: [3]uint32{uint32(l.Groups), 1, 1},
		block: [3]uint32{simt.LargeGroup, 1, 1}, arguments: unsafe.Pointer(&args)}
}

func (c *graphCache) build(launches []simt.Launch) *graph {
	g := &graph{nodes: make([]uintptr, len(launches)), launches: append([]simt.Launch(nil), launches...)}
	r := call(c.create, uintptr(unsafe.Pointer(&g.handle)), 0)
	var previous *uintptr
	for i := range launches {
		r.then(c.addKernelNode, uintptr(unsafe.Pointer(&g.nodes[i])), g.handle, uintptr(unsafe.Pointer(previous)),
			uintptr(min(i, 1)), uintptr(unsafe.Pointer(paramsOf(&launches[i]))))
		previous = &g.nodes[i]
	}
	r.then(c.instantiate, uintptr(unsafe.Pointer(&g.exec)), g.handle, 0)
	if r == success {
		c.built += len(launches)
	} else {
		g.exec = 0
	}
	return g
}

// update gives g's nodes the arguments of the launches, and reports whether it succeeded.
func (c *graphCache) update(g *graph, launches []simt.Launch) bool {
	if len(launches) != len(g.launches) {
		return false
	}
	for i := range launches {
		l := &launches[i]
		if *l == g.launches[i] {
			continue
		}
		if l.Function != g.launches[i].Function ||
			call(c.setParams, g.exec, g.nodes[i], uintptr(unsafe.Pointer(paramsOf(l)))) != success {
			return false
		}
		g.launches[i] = *l
	}
	return true
}

// release destroys a graph. The driver lets launches of it that are in flight finish.
func (c *graphCache) release(g *graph) {
	if g.exec != 0 {
		call(c.destroyExec, g.exec)
		c.built -= len(g.launches)
	}
	if g.handle != 0 {
		call(c.destroy, g.handle)
	}
}

// clear destroys all graphs.
func (c *graphCache) clear() {
	for _, g := range c.graphs {
		if g != nil {
			c.release(g)
		}
	}
	c.graphs, c.nodes = map[uint64]*graph{}, 0
}
