package ops

import (
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx/internal/abort"
	"idlemesh/gpu/model/onnx/internal/array"
	"idlemesh/gpu/model/onnx/internal/graph"
	"idlemesh/gpu/model/onnx/internal/machine"
)

// The operators of the domain idlemesh keep state from run to run. Those that change a variable take a value as input 0 and
// return it, which orders them and keeps them from being pruned. They must follow all readers of the variable, and all
// host computations, because a replay that fails after a change would repeat it.

const variableOp = "idlemesh.Variable"

func stateOperators() []operator {
	return []operator{
		single(variableOp, func(c *call) *value { return c.Variable(c.Name, c.in(0)) }),
		single("idlemesh.Assign", assign),
		// The hyperparameters are the kernels' Params: lr, momentum and decay for SGD, and lr, β1, β2, ε, decay and both
		// bias corrections for AdamW.
		optimizer("idlemesh.SGD", kernel.SGD, 3, 1), optimizer("idlemesh.AdamW", kernel.AdamW, 7, 2),
	}
}

// HasState reports whether a run of g depends on the runs before it.
func HasState(g *graph.Graph) (has bool) {
	g.Walk(func(n *graph.Node) { has = has || n.Op == variableOp })
	return has
}

// assign takes a list of variables, followed by their new values.
func assign(c *call) *value {
	for i := range c.inputs {
		c.in(i)
	}
	rest := c.inputs[1:]
	if len(rest)%2 != 0 {
		abort.Errorf("a variable has no value")
	}
	c.Assign(rest[:len(rest)/2], rest[len(rest)/2:])
	return c.in(0)
}

// optimizer makes an operator that takes a variable, its gradient, the hyperparameters and an optional state with the given
// number of elements for each of the variable's.
func optimizer(name string, op kernel.Op, hyperparameters, rows int) operator {
	return single(name, func(c *call) *value {
		if c.float(3).Len() < hyperparameters {
			abort.Errorf("expected %d hyperparameters, not shape %v", hyperparameters, c.in(3).Shape)
		}
		c.Update(op, c.float(1), c.float(2), c.optional(4), rows, machine.Patch{From: c.in(3),
			Set: func(command *kernel.Command, from *array.Array) {
				for i, x := range from.F[:hyperparameters] {
					command.Params[i] = math.Float32bits(x)
				}
			}})
		return c.in(0)
	})
}
