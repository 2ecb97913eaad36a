package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/graph"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// The operators of the domain idlemesh keep state from run to run. One that changes a variable must follow all readers
// of the old value, or they must read a result of Detach. Assign, SGD and AdamW take a value as input 0 and return it,
// which orders them and keeps them from being pruned.

const variableOp, requireFiniteOp = "idlemesh.Variable", "idlemesh.RequireFinite"

// stateOperators returns the operators for the variables that a session keeps between runs, including the optimizers
// that update them.
func stateOperators() []operator {
	copies := withFixedShapes("idlemesh.", []operator{
		single("Assign", assign), single("Detach", func(c *call) *value { return c.Detach(c.in(0)) }),
	})
	return append(copies, []operator{
		single(variableOp, variable),
		single("idlemesh.WriteSlice", func(c *call) *value {
			return c.WriteSlice(c.in(0), c.in(1), c.Int("dim", 0), c.in(2))
		}),
		single(requireFiniteOp, requireFinite),
		single("idlemesh.SGD", sgd().chained), single("idlemesh.AdamW", adamW().chained),
		{"idlemesh.SGDStep", sgd().step}, {"idlemesh.AdamWStep", adamW().step},
	}...)
}

// HasState reports whether a run of g depends on the runs before it.
func HasState(g *graph.Graph) (has bool) {
	g.Walk(func(n *graph.Node) { has = has || n.Op == variableOp })
	return has
}

// CreateVariables creates the variables of the main graph that start from a constant, unless they exist.
func (p *Program) CreateVariables() {
	for _, s := range p.main.steps {
		if s.Op == variableOp && p.constant[s.Input(0)] {
			p.execute(&step{Node: s.Node, run: s.run})
		}
	}
}

// variable returns the variable with the node's name. With the attribute wide, it has that type and keeps 64 bits.
func variable(c *call) *value {
	t := array.Type(c.Int("wide", 0))
	if t == 0 {
		return c.Variable(c.Name, c.in(0))
	}
	if t != array.Double && t != array.Int64 && t != array.Int32 {
		abort.Errorf("a variable of type %v cannot be wide", t)
	}
	return c.WideVariable(c.Name, c.in(0), t)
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
	variables, values := rest[:len(rest)/2], rest[len(rest)/2:]
	for i, v := range values {
		if v.Type == array.Double && v != variables[i] {
			values[i] = c.Dense(c.Detach(v))
		}
	}
	c.Assign(variables, values)
	return c.in(0)
}

// requireFinite checks a tensor of float64 through the sum of its elements times zero, which is NaN or zero.
func requireFinite(c *call) *value {
	checked := c.inputs[1:]
	for i, x := range checked {
		if x != nil && x.Type == array.Double {
			checked[i] = c.Reshape(c.zeroIfFinite(x), 1)
		}
	}
	return c.RequireFinite(c.float(0), checked)
}

// An optimizer describes the operands of an optimiser's kernel.
type optimizer struct {
	op              kernel.Op
	hyperparameters int // the number of Params
	rows            int // elements of state for each element of the parameter
}

// sgd takes the learning rate, the momentum and the weight decay.
func sgd() optimizer { return optimizer{kernel.SGD, 3, 1} }

// adamW takes the learning rate, β1, β2, ε, the weight decay and both bias corrections.
func adamW() optimizer { return optimizer{kernel.AdamW, 7, 2} }

// chained changes a variable. Its inputs are any value, the variable, its gradient, the hyperparameters and an optional
// state.
func (o optimizer) chained(c *call) *value {
	o.update(c, 1, true)
	return c.in(0)
}

// step returns the new parameter and the new state. Its inputs are a parameter, its gradient, the hyperparameters and
// an optional state. With the attribute in_place, the results are the variables that were passed.
func (o optimizer) step(c *call) []*value {
	parameter, state := o.update(c, 0, c.flag("in_place"))
	return []*value{parameter, state}
}

// update runs the kernel on the inputs from the given one on.
func (o optimizer) update(c *call, first int, inPlace bool) (parameter, state *value) {
	hyperparameters := c.float(first + 2)
	if hyperparameters.Len() < o.hyperparameters {
		abort.Errorf("expected %d hyperparameters, not shape %v", o.hyperparameters, hyperparameters.Shape)
	}
	set := func(command *kernel.Command, from *array.Array) {
		for i, x := range from.F[:o.hyperparameters] {
			command.Params[i] = math.Float32bits(x)
		}
	}
	return c.Update(machine.Update{
		Op: o.op, Parameter: c.float(first), Gradient: c.float(first + 1), State: c.optional(first + 3), Rows: o.rows,
		InPlace: inPlace, Hyperparameters: machine.Patch{From: hyperparameters, Set: set},
	})
}
