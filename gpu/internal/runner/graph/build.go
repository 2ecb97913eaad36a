package graph

import (
	"cmp"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/proto"
)

// maxGraphs limits the number of subgraphs, each of which is optimised with tables as long as the model's values.
const maxGraphs = 1024

// A scope holds the names that one graph defines. Its values have consecutive numbers.
type scope struct {
	parent   *scope
	names    []string // sorted
	base     Var      // number of names[0]
	captures []Var
}

// compareNames compares lengths first, which is faster than comparing the long common prefixes of exported names.
func compareNames(a, b string) int {
	if len(a) != len(b) {
		return len(a) - len(b)
	}
	return cmp.Compare(a, b)
}

func (s *scope) resolve(name string) Var {
	if name == "" {
		return 0
	}
	if s == nil {
		abort.Errorf("value %q is used but never defined", name)
	}
	if i, ok := slices.BinarySearchFunc(s.names, name, compareNames); ok {
		return s.base + Var(i)
	}
	v := s.parent.resolve(name)
	s.captures = append(s.captures, v)
	return v
}

func (s *scope) resolveAll(names []string) []Var {
	vars := make([]Var, len(names))
	for i, name := range names {
		vars[i] = s.resolve(name)
	}
	return vars
}

type builder struct{ vars, graphs int }

// Build resolves names and sorts the nodes. It also returns the number of values, and the declarations of the graph's
// inputs. An input that has an initializer is treated as a constant.
func Build(p *proto.Graph) (g *Graph, vars int, inputs []proto.ValueInfo, err error) {
	b := builder{vars: 1}
	err = abort.Catch(func() { g, _ = b.graph(p, nil) })
	return g, b.vars, trueInputs(p), err
}

func trueInputs(p *proto.Graph) []proto.ValueInfo {
	var constants []string
	for _, t := range p.Initializers {
		constants = append(constants, t.Name)
	}
	slices.SortFunc(constants, compareNames)
	return slices.DeleteFunc(slices.Clone(p.Inputs), func(v proto.ValueInfo) bool {
		_, found := slices.BinarySearchFunc(constants, v.Name, compareNames)
		return found
	})
}

func names(values []proto.ValueInfo) (list []string) {
	for _, v := range values {
		if v.Name == "" {
			abort.Errorf("an input or output of a graph has no name")
		}
		list = append(list, v.Name)
	}
	return list
}

func (b *builder) graph(p *proto.Graph, parent *scope) (g *Graph, captures []Var) {
	if b.graphs++; b.graphs > maxGraphs {
		abort.Errorf("the model has more than %d subgraphs", maxGraphs)
	}
	var nodes []*proto.Node
	for _, t := range p.Initializers {
		nodes = append(nodes, &proto.Node{Op: "Constant", Name: t.Name, Outputs: []string{t.Name},
			Attributes: []proto.Attribute{{Name: "value", Tensor: t}}})
	}
	nodes = append(nodes, p.Nodes...)
	inputs := names(trueInputs(p))
	s := b.define(parent, inputs, nodes)
	g = &Graph{Inputs: s.resolveAll(inputs), Outputs: s.resolveAll(names(p.Outputs))}
	for _, n := range nodes {
		g.Nodes = append(g.Nodes, b.node(n, s))
	}
	g.Nodes = s.sort(g.Nodes)
	slices.Sort(s.captures)
	return g, slices.Compact(s.captures)
}

func (b *builder) define(parent *scope, inputs []string, nodes []*proto.Node) *scope {
	s := &scope{parent: parent, names: slices.Clone(inputs), base: Var(b.vars)}
	for _, n := range nodes {
		s.names = append(s.names, n.Outputs...)
	}
	s.names = slices.DeleteFunc(s.names, func(name string) bool { return name == "" })
	slices.SortFunc(s.names, compareNames)
	for i := 1; i < len(s.names); i++ {
		if s.names[i] == s.names[i-1] {
			abort.Errorf("value %q is defined twice", s.names[i])
		}
	}
	b.vars += len(s.names)
	return s
}

func (b *builder) node(p *proto.Node, s *scope) *Node {
	n := &Node{Op: p.Op, Name: p.Name, In: s.resolveAll(p.Inputs), Out: s.resolveAll(p.Outputs),
		Attributes: p.Attributes}
	if len(n.Out) == 0 {
		abort.Errorf("%s node %q has no outputs", n.Op, n.Name)
	}
	n.Name = cmp.Or(n.Name, p.Outputs[0])
	for _, name := range [...]string{"body", "then_branch", "else_branch"} {
		if body := n.Attribute(name).Graph; body != nil {
			g, captures := b.graph(body, s)
			n.Graphs, n.Captures = append(n.Graphs, g), append(n.Captures, captures...)
		}
	}
	return n
}

// sort orders nodes topologically by a depth-first search, which keeps an order that is already valid. The search has
// its own stack, because a chain of nodes can be longer than the module's call stack.
func (s *scope) sort(nodes []*Node) (sorted []*Node) {
	type visit struct {
		node       *Node
		unvisited  []Var
		open, done bool
	}
	visits, producer := make([]visit, len(nodes)), make([]*visit, len(s.names))
	var stack []*visit
	for i, n := range slices.Backward(nodes) {
		visits[i] = visit{node: n, unvisited: n.Reads()}
		stack = append(stack, &visits[i])
		for _, v := range n.Out {
			if v != 0 {
				producer[v-s.base] = &visits[i]
			}
		}
	}
	for len(stack) > 0 {
		top := stack[len(stack)-1]
		top.open = true
		if len(top.unvisited) == 0 {
			if !top.done {
				sorted = append(sorted, top.node)
			}
			top.done, stack = true, stack[:len(stack)-1]
			continue
		}
		v := top.unvisited[0]
		top.unvisited = top.unvisited[1:]
		if v < s.base || producer[v-s.base] == nil {
			continue
		}
		next := producer[v-s.base]
		if next.open && !next.done {
			abort.Errorf("the graph has a cycle through value %q", s.names[v-s.base])
		}
		stack = append(stack, next)
	}
	return sorted
}
