package lazy

import (
	"slices"
	"sort"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

// This file defers the launches of own kernels. They are numbered in their order, and each node has the number of the
// latest one on which it depends. A fault fails its launch and all later ones that are pending then.

// An OwnKernel is a function that a device runs once for each item.
type OwnKernel interface {
	// Launch runs a list a number of times, where each command of kernel.Launch stands for the next request. If an item
	// faults, it returns the index of that request, and otherwise -1. Any kernel can run the requests of all others.
	Launch(cmds []kernel.Command, requests []Request, times int) (faulted int, err error)
}

// A LaunchPlan describes one launch, apart from the addresses of its memory.
type LaunchPlan struct {
	Kernel OwnKernel
	// The arguments that are inputs stand for the launch's tensors in their order.
	kernel.Map
	Origin Origin
	// Work is the number of elementwise results that take as long.
	Work int
}

// An Origin is the place in the program that has asked for a launch.
type Origin interface {
	// Locate turns the fault of an item into the error of the results.
	Locate(error) error
}

// A Request is a LaunchPlan with its addresses.
type Request struct {
	Kernel OwnKernel
	kernel.Map

	origin Origin
	number int
}

// launches holds the state of a graph's launches.
type launches struct {
	count, settled int // The launches up to settled have run.
	requests       []Request
	arguments      []kernel.Argument // of the requests
	failures       []failure
}

// A failure is the error of the launches from first to last.
type failure struct {
	first, last int
	err         error
}

// errorOf returns the error of a launch, or nil if it has none so far.
func (l *launches) errorOf(number int) error {
	i := sort.Search(len(l.failures), func(i int) bool { return l.failures[i].last >= number })
	if i < len(l.failures) && l.failures[i].first <= number {
		return l.failures[i].err
	}
	return nil
}

// Launch returns the rows of a call, whose bytes have a type and a shape. If the call keeps its rows, they start as the
// bytes of the last tensor, which the kernel overwrites unless that has another use. The result must not be empty.
func (g *Graph) Launch(c *LaunchPlan, dtype kernel.DType, shape []int, tensors ...*Tensor) *Tensor {
	t := g.newLaunch(c, dtype, shape)
	return g.add(t, max(t.len, c.Work), tensors)
}

// LaunchWithCells also gives the call accumulators, and returns what they hold afterwards.
func (g *Graph) LaunchWithCells(
	c *LaunchPlan, dtype kernel.DType, shape []int, cells *Tensor, tensors ...*Tensor,
) (rows, changed *Tensor) {
	// The launch changes the result of another node, so none of these three may be computed a second time.
	named := func(t *Tensor, compute computeFunc, inputs ...*Tensor) *Tensor {
		t.isNamed, t.compute = true, compute
		return g.add(t, max(t.len, c.Work), inputs)
	}
	like := func() *Tensor { return g.newTensor(general, cells.dtype, cells.shape) }
	private := like()
	private.isTraced = slices.ContainsFunc(tensors, (*Tensor).IsTraced) // Each step then needs its own copy.
	named(private, func(g *Graph, in []*value) *value { return g.writable(in[0]) }, cells)
	rows = g.newLaunch(c, dtype, shape)
	rows = named(rows, rows.compute, slices.Concat([]*Tensor{private}, tensors)...)
	return rows, named(like(), func(_ *Graph, in []*value) *value { return in[0] }, private, rows)
}

func (g *Graph) newLaunch(c *LaunchPlan, dtype kernel.DType, shape []int) *Tensor {
	t := g.newTensor(launched, dtype, shape)
	t.compute = c.request
	return t
}

// request queues a call, and returns its rows.
func (c *LaunchPlan) request(g *Graph, in []*value) (rows *value) {
	dtype, shape := g.current.dtype, g.current.shape
	r := Request{Kernel: c.Kernel, Map: c.Map, origin: c.Origin, number: g.launching}
	if c.CellCount() > 0 {
		r.Cells, in = in[0].operand(), in[1:]
	}
	if c.KeepsRows {
		last := len(in) - 1
		rows = g.writable(in[last], in[:last]...).window(0, shape)
		rows.start.Type, in = dtype, in[:last]
	} else {
		rows = g.empty(dtype, shape)
	}
	if c.RowSize == 0 {
		g.machine.Queue(&kernel.Command{Op: kernel.Fill, Dst: asWords(rows), M: 1, N: 1}, kernel.Cost{})
	}
	if g.errorOf(r.number) != nil {
		return rows
	}
	for i := range in {
		in[i] = g.packed(in[i])
	}
	command := kernel.MapCommand(0, c.KeepsRows)
	g.machine.Queue(&command, kernel.Cost{}) // This may submit the earlier requests.
	first := len(g.arguments)
	g.arguments = append(g.arguments, c.Arguments...)
	r.Rows, r.Arguments = rows.operand(), g.arguments[first:]
	for i := range r.Arguments {
		if a := &r.Arguments[i]; a.Type == kernel.InputArgument {
			at := in[0].operand()
			a.Buffer, a.Value, a.Size = at.Buffer, at.Offset, uint64(in[0].len*at.Type.ElementSize())
			in = in[1:]
		}
	}
	g.requests = append(g.requests, r)
	return rows
}

// asWords returns the address of a packed value for a kernel that moves bits.
func asWords(v *value) kernel.Operand {
	o := v.operand()
	o.Type = kernel.F32
	return o
}

// submit runs a list of the machine, together with the requests that it has got.
func (g *Graph) submit(cmds []kernel.Command) error {
	requests := g.requests
	if g.recording != nil {
		g.recording.add(cmds, requests)
	}
	g.requests, g.arguments = requests[:0], g.arguments[:0]
	if len(requests) == 0 {
		_, err := g.device.Submit(cmds)
		return err
	}
	defer clear(requests)
	return g.repeatList(cmds, requests, 1)
}

// repeatList runs a list that has requests. A fault is no error of the device, and fails only some results.
func (g *Graph) repeatList(cmds []kernel.Command, requests []Request, times int) error {
	faulted, err := requests[0].Kernel.Launch(cmds, requests, times)
	if faulted < 0 {
		return err
	}
	if r := &requests[faulted]; g.errorOf(r.number) == nil {
		g.failures = append(g.failures, failure{r.number, g.count, r.origin.Locate(err)})
	}
	return nil
}

// Settle runs the pending launches, so that their faults reach their origins.
func (g *Graph) Settle() {
	g.locked(func() {
		if g.count > g.settled {
			g.run()
		}
	})
}

// Err waits for the launches on which t depends, and returns the fault of an item in one of them.
func (t *Tensor) Err() (err error) {
	g := t.graph
	g.mu.Lock()
	mayFail := !t.isTraced && (t.node == nil || t.node.launch > 0) && g.count > 0
	g.mu.Unlock()
	if !mayFail {
		return nil
	}
	if broken := abort.Catch(func() {
		g.locked(func() {
			if t.node == nil {
				g.revive(t)
			}
			launch := t.node.launch // The run may take t for a temporary, and drop its node.
			if launch > g.settled {
				g.run()
			}
			err = g.errorOf(launch)
		})
	}); broken != nil {
		return broken
	}
	return err
}
