package ops

import (
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

func controlOperators() []operator {
	return []operator{
		{"If", branch}, {"Loop", loop}, {"Scan", scan}, single("idlemesh.Require", require),
		single("SequenceEmpty", func(*call) *value { return &value{} }),
		single("SequenceConstruct", func(c *call) *value { return &value{Items: c.inputs} }),
		single("SequenceLength", func(c *call) *value { return c.Scalar(array.Int64, float64(len(c.items()))) }),
		single("SequenceAt", func(c *call) *value { return c.items()[c.position(1, -1)] }),
		single("SequenceInsert", func(c *call) *value {
			return &value{Items: slices.Insert(slices.Clone(c.items()), c.position(2, len(c.items())), c.in(1))}
		}),
		single("SequenceErase", func(c *call) *value {
			i := c.position(1, -1)
			return &value{Items: slices.Delete(slices.Clone(c.items()), i, i+1)}
		}),
		single("SplitToSequence", splitToSequence),
		single("ConcatFromSequence", func(c *call) *value {
			if c.flag("new_axis") {
				return c.stack(c.items(), c.Int("axis", 0))
			}
			return c.Concat(c.Int("axis", 0), c.items()...)
		}),
	}
}

// retain keeps values alive across a Collect. Nil values are ignored.
func (c *call) retain(values ...*value) {
	for _, v := range values {
		c.Retain(v)
	}
}

func (c *call) release(values ...*value) {
	for _, v := range values {
		c.Release(v)
	}
}

// replace moves the references from one list of values to another, and returns the latter.
func (c *call) replace(old, next []*value) []*value {
	c.retain(next...)
	c.release(old...)
	return next
}

// stack joins tensors along a new axis. No tensors give an empty float32 vector.
func (c *call) stack(parts []*value, axis int) *value {
	if len(parts) == 0 {
		return c.Static(array.New(array.Float32, 0))
	}
	axis, parts = array.Index(int64(axis), parts[0].Rank()+1), slices.Clone(parts)
	for i, p := range parts {
		parts[i] = p.Unsqueeze(axis)
	}
	return c.Concat(axis, parts...)
}

func branch(c *call) []*value {
	results := c.program.call(c.routines[array.FromBool(c.Number(c.in(0)) == 0)], nil)
	c.release(results...)
	return results
}

// require returns its first input if its second is true, and otherwise fails with the attribute message.
func require(c *call) *value {
	if c.Number(c.in(1)) == 0 {
		abort.Errorf("%.300s", strings.Join(c.Attribute("message").Strings, ""))
	}
	return c.in(0)
}

// An iterator runs the body of a Loop or a Scan. The body's first outputs are the states for its next run, and its
// other outputs are collected.
type iterator struct {
	*call
	states    []*value
	collected [][]*value
}

func (c *call) iterate(states []*value) *iterator {
	c.retain(states...)
	return &iterator{c, states, make([][]*value, len(c.routines[0].outputs)-len(states))}
}

// next runs the body once, and frees what no later run needs.
func (it *iterator) next(before, after []*value) {
	mark := it.Mark()
	results := it.program.call(it.routines[0], slices.Concat(before, it.states, after))
	it.release(it.states...)
	it.states = results[:len(it.states)]
	for i, v := range results[len(it.states):] {
		it.collected[i] = append(it.collected[i], v)
	}
	it.Collect(mark)
}

// finish returns the last states, and the collected outputs stacked along the given axes.
func (it *iterator) finish(axes []int) []*value {
	results := slices.Clone(it.states)
	it.release(it.states...)
	for i, parts := range it.collected {
		results = append(results, it.stack(parts, axes[i]))
		it.release(parts...)
	}
	return results
}

func loop(c *call) []*value {
	trips, condition := math.Inf(1), c.optional(1)
	if v := c.optional(0); v != nil {
		trips = c.Number(v)
	}
	checked := condition != nil
	if !checked {
		condition = c.Scalar(array.Bool, 1)
	}
	it := c.iterate(append([]*value{condition}, c.inputs[min(2, len(c.inputs)):]...))
	for i := 0.0; i < trips && (!checked || c.Number(it.states[0]) != 0); i++ {
		mark := c.Mark()
		it.next([]*value{c.Scalar(array.Int64, i)}, nil)
		c.Collect(mark)
	}
	return it.finish(make([]int, len(it.collected)))[1:]
}

func scan(c *call) []*value {
	if c.opset < 9 {
		abort.Errorf("the batched Scan of operator set 8 is not supported")
	}
	n := c.Int("num_scan_inputs", 1)
	it, scanned := c.iterate(c.inputs[:len(c.inputs)-n]), c.inputs[len(c.inputs)-n:]
	axes, backwards := c.perAxis("scan_input_axes", n, 0), c.perAxis("scan_input_directions", n, 0)
	steps := scanned[0].Dim(axes[0])
	for t := range steps {
		items := make([]*value, n)
		for i, x := range scanned {
			items[i] = x.At(axes[i], t+backwards[i]*(steps-1-2*t))
		}
		it.next(nil, items)
	}
	for i, backward := range c.perAxis("scan_output_directions", len(it.collected), 0) {
		if backward != 0 {
			slices.Reverse(it.collected[i])
		}
	}
	return it.finish(c.perAxis("scan_output_axes", len(it.collected), 0))
}

// items returns the elements of the sequence in input 0.
func (c *call) items() []*value {
	v := c.optional(0)
	if v == nil || v.IsTensor() {
		abort.Errorf("input 0 must be a sequence")
	}
	return v.Items
}

// position returns the position in the sequence that an optional input gives. A negative one counts from the end.
func (c *call) position(input, fallback int) int {
	if v := c.optional(input); v != nil {
		fallback = int(c.Number(v))
	}
	if fallback < 0 {
		return fallback + len(c.items())
	}
	return fallback
}

func splitToSequence(c *call) *value {
	x, axis, sizes := c.in(0), c.Int("axis", 0), c.optional(1)
	n := x.Dim(axis)
	switch {
	case sizes != nil && sizes.Rank() > 0:
		return &value{Items: splitAxis(x, axis, c.Ints(sizes))}
	case sizes != nil:
		size := int(c.Number(sizes))
		return &value{Items: splitAxis(x, axis, chunks(n, size, ceilDiv(n, size)))}
	}
	items := splitAxis(x, axis, chunks(n, 1, n))
	for i, item := range items {
		if c.Int("keepdims", 1) == 0 {
			items[i] = item.At(axis, 0)
		}
	}
	return &value{Items: items}
}
