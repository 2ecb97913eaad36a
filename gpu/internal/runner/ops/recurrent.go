package ops

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

func recurrentOperators() []operator {
	return []operator{
		recurrent("RNN", 1, []unary{tanh}, rnnCell),
		recurrent("GRU", 1, []unary{sigmoid, tanh}, gruCell),
		recurrent("LSTM", 2, []unary{sigmoid, tanh, tanh}, lstmCell),
	}
}

// A layer holds the parameters of one direction of a recurrent operator.
type layer struct {
	*call
	hidden      int
	weights     *value // of the recurrence, [hidden, gates·hidden]
	bias        *value // of the recurrence, [gates·hidden]
	peepholes   *value // of an LSTM; may be nil
	activations []unary
}

// A cell computes the next states from the current ones and the projected input of one step.
type cell func(l *layer, x *value, states []*value) []*value

// gate returns the columns of gate i.
func (l *layer) gate(x *value, i int) *value { return x.Slice(-1, i*l.hidden, l.hidden, 1) }

func (l *layer) recur(h *value) *value { return l.affine(h, l.weights, l.bias, 1) }

// squash applies activation i, after the optional clipping.
func (l *layer) squash(i int, x *value) *value {
	if limit := l.Float("clip", 0); limit > 0 {
		x = l.clamp(x, -limit, limit)
	}
	return l.apply(l.activations[i], x)
}

func rnnCell(l *layer, x *value, states []*value) []*value {
	return []*value{l.squash(0, l.add(x, l.recur(states[0])))}
}

func gruCell(l *layer, x *value, states []*value) []*value {
	h := states[0]
	r := l.recur(h)
	gates := l.add(x, r)
	update, reset := l.squash(0, l.gate(gates, 0)), l.squash(0, l.gate(gates, 1))
	if l.flag("linear_before_reset") {
		r = l.mul(reset, l.gate(r, 2))
	} else {
		r = l.affine(l.mul(reset, h), l.gate(l.weights, 2), l.gate(l.bias, 2), 1)
	}
	candidate := l.squash(1, l.add(l.gate(x, 2), r))
	return []*value{l.add(candidate, l.mul(update, l.sub(h, candidate)))}
}

func lstmCell(l *layer, x *value, states []*value) []*value {
	const input, output, forget, candidate = 0, 1, 2, 3
	gates, memory := l.add(x, l.recur(states[0])), states[1]
	open := func(i int) *value {
		g := l.gate(gates, i)
		if l.peepholes != nil {
			g = l.add(g, l.mul(memory, l.gate(l.peepholes, i)))
		}
		return l.squash(0, g)
	}
	memory = l.add(l.mul(open(forget), memory), l.mul(open(input), l.squash(1, l.gate(gates, candidate))))
	return []*value{l.mul(open(output), l.apply(l.activations[2], memory)), memory}
}

// newLayer returns direction d of the node, and the input of all steps projected by its weights.
func (c *call) newLayer(x *value, d int, defaults []unary) (*layer, *value) {
	l := &layer{call: c, hidden: c.in(2).Dim(2), weights: c.in(2).At(0, d).Transpose(1, 0), activations: defaults}
	width := l.weights.Dim(1)
	biases := c.like(x, 0).Expand([]int{2 * width})
	if v := c.optional(3); v != nil {
		biases = v.At(0, d)
	}
	if v := c.optional(7); v != nil {
		l.peepholes = v.At(0, d)
	}
	if names := c.Attribute("activations").Strings; names != nil {
		l.activations = nil
		for _, name := range names[d*len(defaults):][:len(defaults)] {
			known := []unary{sigmoid, tanh, relu}
			i := slices.IndexFunc(known, func(f unary) bool { return f.name == name })
			if i < 0 {
				abort.Errorf("activation %q is not supported", name)
			}
			l.activations = append(l.activations, known[i])
		}
	}
	l.bias = c.Dense(biases.Slice(0, width, width, 1))
	return l, c.affine(x, c.in(1).At(0, d).Transpose(1, 0), biases.Slice(0, 0, width, 1), 1)
}

// unroll returns the hidden states of all steps, followed by the last states. A sequence that has ended keeps its
// states and outputs zeros.
func (l *layer) unroll(step cell, x *value, states []*value, lengths []int) []*value {
	var outputs []*value
	l.retain(x, l.weights, l.bias, l.peepholes)
	l.retain(states...)
	for t := range x.Dim(0) {
		mark := l.Mark()
		next := step(l, x.At(0, t), states)
		y := next[0]
		if t >= slices.Min(lengths) {
			running := array.New(y.Type, len(lengths), 1)
			for b, n := range lengths {
				running.F[b] = float32(array.FromBool(t < n))
			}
			on := l.Static(running)
			y = l.mul(y, on)
			for i := range next {
				next[i] = l.add(l.mul(next[i], on), l.mul(states[i], l.sub(l.like(on, 1), on)))
			}
		}
		outputs = append(outputs, y.Unsqueeze(0))
		l.retain(y)
		states = l.replace(states, next)
		l.Collect(mark)
	}
	l.release(slices.Concat(outputs, states, []*value{x, l.weights, l.bias, l.peepholes})...)
	return append([]*value{l.Concat(0, outputs...)}, states...)
}

// recurrent makes an operator from a cell with the given number of states.
func recurrent(name string, states int, activations []unary, step cell) operator {
	return operator{name, func(c *call) []*value {
		layout := c.Int("layout", 0) // The batch axis comes first if this is 1.
		x, direction := c.float(0).Move(layout, 0), c.choice("direction", "forward", "reverse", "bidirectional")
		if c.flag("input_forget") {
			abort.Errorf("input_forget is not supported")
		}
		lengths := c.list("sequence_lens", 4)
		if lengths == nil {
			lengths = slices.Repeat([]int{x.Dim(0)}, x.Dim(1))
		}
		c.retain(c.inputs...) // The second direction reads the inputs after the first has collected its steps.
		defer c.release(c.inputs...)
		results := make([][]*value, 1+states)
		for d := range c.in(1).Dim(0) {
			order := func(v *value) *value { return v }
			if d == 1 || direction == "reverse" {
				order = func(v *value) *value { return c.reverseEach(v, lengths) }
			}
			l, projected := c.newLayer(order(x), d, activations)
			initial := slices.Repeat([]*value{c.like(x, 0).Expand([]int{x.Dim(1), l.hidden})}, states)
			for i := range initial {
				if v := c.optional(5 + i); v != nil {
					initial[i] = v.At(layout, d)
				}
			}
			parts := l.unroll(step, projected, initial, lengths)
			parts[0] = order(parts[0])
			for i, v := range parts {
				results[i] = append(results[i], v.Unsqueeze(v.Rank()-2))
			}
		}
		outputs := make([]*value, len(results))
		for i, directions := range results {
			outputs[i] = c.Concat(-3, directions...)
			if layout == 1 {
				outputs[i] = outputs[i].Move(-2, 0)
			}
		}
		return outputs
	}}
}
