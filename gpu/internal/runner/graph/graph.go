// Package graph sorts and fuses dataflow graphs.
//
// Graphs and nodes are immutable, so the sessions of a model can share them. Nothing here uses a Go map, whose random
// hash seed would make the fuel of a run depend on the job's seed.
package graph

import (
	"slices"

	"idlemesh/gpu/internal/runner/proto"
)

// A Var identifies a value. Numbers are unique across a graph and all its subgraphs, and zero means an omitted input
// or output.
type Var int

// A Graph lists its nodes in an order in which they can run.
type Graph struct {
	Nodes           []*Node
	Inputs, Outputs []Var
}

// A Node applies an operator. An initializer becomes a node of the operator Constant.
type Node struct {
	Op, Name   string
	In, Out    []Var
	Attributes []proto.Attribute
	Graphs     []*Graph // the body, or the then and else branches
	Captures   []Var    // values of enclosing graphs that Graphs read
	Activation uint16   // kernel flag of an activation that was fused into the node
}

// CheckOp is the operator whose nodes must run even if nothing reads their results.
const CheckOp = "idlemesh.Check"

// Input returns input i, or zero if it is omitted.
func (n *Node) Input(i int) Var {
	if i < len(n.In) {
		return n.In[i]
	}
	return 0
}

// Reads returns the inputs and the captured values.
func (n *Node) Reads() []Var {
	if len(n.Captures) == 0 {
		return n.In
	}
	return slices.Concat(n.In, n.Captures)
}

// Attribute returns the named attribute, or the zero value.
func (n *Node) Attribute(name string) proto.Attribute {
	for i := range n.Attributes {
		if n.Attributes[i].Name == name {
			return n.Attributes[i]
		}
	}
	return proto.Attribute{}
}

// Int returns an integer attribute, or the fallback if there is none.
func (n *Node) Int(name string, fallback int) int { return first(n.Attribute(name).Ints, fallback) }

// Float returns a floating-point attribute, or the fallback if there is none.
func (n *Node) Float(name string, fallback float32) float32 {
	return first(n.Attribute(name).Floats, fallback)
}

// Text returns a string attribute, or the fallback if there is none.
func (n *Node) Text(name, fallback string) string { return first(n.Attribute(name).Strings, fallback) }

func first[T any](list []T, fallback T) T {
	if len(list) == 0 {
		return fallback
	}
	return list[0]
}

// Walk calls visit for every node of g and of its subgraphs.
func (g *Graph) Walk(visit func(*Node)) {
	for _, n := range g.Nodes {
		visit(n)
		for _, sub := range n.Graphs {
			sub.Walk(visit)
		}
	}
}

// Prune returns g without the nodes that no output depends on, and how often each of the model's vars values is read.
func (g *Graph) Prune(vars int) (pruned *Graph, uses []int32) {
	uses = make([]int32, vars)
	for _, v := range g.Outputs {
		uses[v]++
	}
	pruned = &Graph{Inputs: g.Inputs, Outputs: g.Outputs}
	for _, n := range slices.Backward(g.Nodes) {
		if n.Op == CheckOp || slices.ContainsFunc(n.Out, func(v Var) bool { return v != 0 && uses[v] > 0 }) {
			pruned.Nodes = append(pruned.Nodes, n)
			for _, v := range n.Reads() {
				uses[v]++
			}
		}
	}
	slices.Reverse(pruned.Nodes)
	return pruned, uses
}
