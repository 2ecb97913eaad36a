// Package ops implements ONNX's operators, PyTorch's in the domain aten, and those for training in the domain idlemesh.
//
// A Program executes a graph of them on a machine. An operator is a formula over machine values. It never frees
// memory, and it reports errors through package abort. A Program is not safe for concurrent use.
package ops

import (
	"cmp"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/graph"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/internal/runner/proto"
)

type value = machine.Value

// maxDryCalls bounds the loops of a dry run, which has no fuel limit to stop it.
const maxDryCalls = 1 << 14

// An operator computes the outputs of a node.
type operator struct {
	name string
	run  func(c *call) []*value
}

// single makes an operator with one output.
func single(name string, run func(c *call) *value) operator {
	return operator{name, func(c *call) []*value { return []*value{run(c)} }}
}

// A table lists operators by name.
type table []operator

func newTable(extra ...operator) table {
	t := slices.Concat(extra, unaryOperators(), binaryOperators(), logicOperators(), shapeOperators(),
		indexOperators(), reduceOperators(), linearOperators(), normOperators(), imageOperators(), resizeOperators(),
		quantizeOperators(), recurrentOperators(), controlOperators(), selectOperators(), lossOperators(),
		multiHeadOperators(), signalOperators(), randomOperators(), contribOperators(), stateOperators(), atenOperators(),
		float64Operators())
	slices.SortFunc(t, func(a, b operator) int { return cmp.Compare(a.name, b.name) })
	return t
}

func (t table) find(name string) func(*call) []*value {
	i, ok := slices.BinarySearchFunc(t, name, func(o operator, name string) int { return cmp.Compare(o.name, name) })
	if !ok {
		return nil
	}
	return t[i].run
}

// Names returns the sorted names of the implemented operators.
func Names() (names []string) {
	for _, o := range newTable() {
		names = append(names, o.name)
	}
	return names
}

// Missing returns the sorted names of the operators in g that are not implemented.
func Missing(g *graph.Graph) (names []string) {
	t := newTable()
	g.Walk(func(n *graph.Node) {
		if t.find(n.Op) == nil {
			names = append(names, n.Op)
		}
	})
	slices.Sort(names)
	return slices.Compact(names)
}

// A Source is a graph whose operators are all implemented, with what is needed to compile it.
type Source struct {
	Graph  *graph.Graph
	Vars   int
	Opset  int
	Weight func(*proto.Tensor) machine.Weight
}

// A Program is a graph after constant folding and fusion.
type Program struct {
	source    Source
	machine   *machine.Machine
	arrays    *lazy.Graph // for float64
	operators table
	values    []*value // by Var: the constants, and the live values of the current run
	constant  []bool
	main      *routine
	calls     int    // of routines
	streams   uint32 // of random numbers in the current run
}

// A routine is a compiled graph or subgraph.
type routine struct {
	inputs, outputs []graph.Var
	steps           []step
	locals          []graph.Var // values that the routine still holds when its last step has run
}

type step struct {
	*graph.Node
	run      func(*call) []*value
	routines []*routine  // one for each of the node's graphs
	dying    []graph.Var // values that no later step reads
}

// Compile folds the constants of a graph, and fuses what remains.
func Compile(m *machine.Machine, s Source) *Program {
	p := &Program{source: s, machine: m, arrays: lazy.On(m), operators: newTable(fusedOperators()...),
		values: make([]*value, s.Vars), constant: make([]bool, s.Vars)}
	m.KeepsHalves = m.KeepsHalves || IsFromPyTorch(s.Graph)
	m.Fold(func() { p.main = p.compile(s.Graph) })
	return p
}

func (p *Program) compile(g *graph.Graph) *routine {
	g, _ = p.fold(g).Fuse(p.source.Vars, constants{p}).Prune(p.source.Vars)
	r := &routine{inputs: g.Inputs, outputs: g.Outputs}
	for _, n := range g.Nodes {
		s := step{Node: n, run: p.operators.find(n.Op)}
		for _, sub := range n.Graphs {
			s.routines = append(s.routines, p.compile(sub))
		}
		r.steps = append(r.steps, s)
	}
	r.planReleases(p.source.Vars)
	return r
}

// planReleases is a liveness analysis: each value that the routine defines is released by its last reader.
func (r *routine) planReleases(vars int) {
	pending := make([]bool, vars)
	for _, v := range r.inputs {
		pending[v] = true
	}
	for _, s := range r.steps {
		for _, v := range s.Out {
			pending[v] = v != 0
		}
	}
	claim := func(candidates []graph.Var) (claimed []graph.Var) {
		for _, v := range candidates {
			if pending[v] {
				pending[v], claimed = false, append(claimed, v)
			}
		}
		return claimed
	}
	r.locals = claim(r.outputs)
	for i, s := range slices.Backward(r.steps) {
		r.steps[i].dying = claim(slices.Concat(s.Reads(), s.Out))
	}
	r.locals = append(r.locals, claim(r.inputs)...)
}

// fold evaluates the nodes whose inputs are all constant, and returns the graph of the other nodes. It frees a constant
// once all its readers have been folded.
func (p *Program) fold(g *graph.Graph) *graph.Graph {
	g, uses := g.Prune(p.source.Vars)
	rest := &graph.Graph{Inputs: g.Inputs, Outputs: g.Outputs}
	local := make([]bool, p.source.Vars)
	for _, n := range g.Nodes {
		varies := func(v graph.Var) bool { return v != 0 && !p.constant[v] }
		hasEffect := n.Op == variableOp || n.Op == graph.CheckOp || isRandom(n.Op)
		if len(n.Graphs) > 0 || hasEffect || slices.ContainsFunc(n.In, varies) {
			rest.Nodes = append(rest.Nodes, n)
			continue
		}
		s := step{Node: n, run: p.operators.find(n.Op)}
		for _, v := range n.In {
			if uses[v]--; local[v] && uses[v] == 0 {
				s.dying = append(s.dying, v)
			}
		}
		p.execute(&s)
		for _, v := range n.Out {
			p.constant[v], local[v] = v != 0, v != 0
		}
	}
	return rest
}

// constants shows the folded values to the fusion rules.
type constants struct{ *Program }

func (c constants) Scalar(v graph.Var) (float64, bool) {
	if x := c.values[v]; x != nil && x.IsTensor() && x.Rank() <= 1 && x.Len() == 1 && x.IsStatic() {
		return c.machine.Number(x), true
	}
	return 0, false
}

func (c constants) FloatRank(v graph.Var) (int, bool) {
	if x := c.values[v]; x != nil && x.Type.IsFloat() {
		return x.Rank(), true
	}
	return 0, false
}

// Run computes the graph's outputs.
func (p *Program) Run(inputs []*value) []*value {
	for v, constant := range p.constant {
		if !constant { // An earlier run may have aborted.
			p.values[v] = nil
		}
	}
	p.streams = 0
	return p.call(p.main, inputs)
}

// Unload frees the device memory of the graph's large weights between two runs.
func (p *Program) Unload() { p.machine.Unload(p.values) }

// Constants returns the values that folding has left, each of which has one reference from the program.
func (p *Program) Constants() (values []*value) {
	for v, isConstant := range p.constant {
		if isConstant && p.values[v] != nil {
			values = append(values, p.values[v])
		}
	}
	return values
}

// call runs a routine. The caller must release its results.
func (p *Program) call(r *routine, inputs []*value) []*value {
	if len(inputs) != len(r.inputs) {
		abort.Errorf("a subgraph takes %d inputs, not %d", len(r.inputs), len(inputs))
	}
	if p.calls++; p.machine.Dry && p.calls > maxDryCalls {
		abort.On(machine.ErrNotFixed)
	}
	for i, v := range r.inputs {
		p.define(v, inputs[i])
	}
	if rc := p.newRecomputer(r); rc != nil {
		rc.run()
	} else {
		for i := range r.steps {
			p.execute(&r.steps[i])
		}
	}
	results := make([]*value, len(r.outputs))
	for i, v := range r.outputs {
		results[i] = p.values[v]
		p.machine.Retain(results[i])
	}
	p.drop(r.locals)
	return results
}

func (p *Program) define(v graph.Var, x *value) {
	p.values[v] = x.Keep()
	p.machine.Retain(x)
}

func (p *Program) drop(vars []graph.Var) {
	for _, v := range vars {
		p.machine.Release(p.values[v])
		p.values[v] = nil
	}
}

func (p *Program) execute(s *step) {
	c := &call{Machine: p.machine, step: s, program: p, opset: p.source.Opset, inputs: make([]*value, len(s.In))}
	for i, v := range s.In {
		c.inputs[i] = p.values[v]
	}
	c.asksForHalf = c.Half || c.Autocast && c.flag(halfAttribute)
	mark := c.Mark()
	c.CurrentNode = s.Name
	// Releasing the inputs first lets the operator overwrite them. A subgraph still needs its captured values, though.
	if len(s.routines) == 0 {
		p.drop(s.dying)
	}
	if err := abort.Catch(func() {
		results := s.run(c.withSizes())
		for i, v := range s.Out {
			if v != 0 && i >= len(results) {
				abort.Errorf("output %d is not supported", i)
			} else if v != 0 {
				p.define(v, results[i])
			}
		}
	}); err != nil {
		p.arrays.Reset()
		abort.Errorf("%s node %q: %w", s.Op, s.Name, err)
	}
	p.drop(s.dying)
	c.Collect(mark)
}
