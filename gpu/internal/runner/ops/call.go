package ops

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
)

// A call is one execution of a node. Functions that a call hands to Eval or Compute run again in replays, so they must
// read tensors only through their arguments.
type call struct {
	*machine.Machine
	*step
	program     *Program
	opset       int
	inputs      []*value
	asksForHalf bool // large products compute in 16 bits if the machine has them
}

// optional returns input i, or nil if it is omitted.
func (c *call) optional(i int) *value {
	if i < len(c.inputs) {
		return c.inputs[i]
	}
	return nil
}

// in returns input i, which must be a tensor.
func (c *call) in(i int) *value {
	v := c.optional(i)
	if v == nil || !v.IsTensor() {
		abort.Errorf("input %d must be a tensor", i)
	}
	return v
}

// float returns input i, which must be a floating-point tensor.
func (c *call) float(i int) *value {
	v := c.in(i)
	if !v.Type.IsFloat() {
		abort.Errorf("input %d must be a floating-point tensor, not %v", i, v.Type)
	}
	return v
}

// wants reports whether the node has output i.
func (c *call) wants(i int) bool { return i < len(c.Out) && c.Out[i] != 0 }

func (c *call) flag(name string) bool { return c.Int(name, 0) != 0 }

// list returns integers that older operator sets pass as an attribute and newer ones as input i.
func (c *call) list(name string, i int) []int {
	if v := c.optional(i); v != nil {
		return c.Ints(v)
	}
	return c.Attribute(name).Ints
}

// perAxis returns an attribute with n integers, which all have the fallback value if it is absent.
func (c *call) perAxis(name string, n, fallback int) []int {
	list := c.Attribute(name).Ints
	if len(list) == 0 {
		return slices.Repeat([]int{fallback}, n)
	}
	if len(list) != n {
		abort.Errorf("attribute %s has %d values, not %d", name, len(list), n)
	}
	return slices.Clone(list)
}

// choice returns a string attribute, which must be one of the options. The first option is the default.
func (c *call) choice(name string, options ...string) string {
	s := c.Text(name, options[0])
	if !slices.Contains(options, s) {
		abort.Errorf("%s %q is not supported", name, s)
	}
	return s
}

// like returns a scalar with the type of x.
func (c *call) like(x *value, v float64) *value { return c.Scalar(x.Type, v) }

// matrix flattens the axes before and from the given one, which may be the rank.
func (c *call) matrix(x *value, axis int) *value {
	if axis != x.Rank() {
		axis = x.Axis(axis)
	}
	return c.Reshape(x, array.Count(x.Shape[:axis]), array.Count(x.Shape[axis:]))
}

// along views a vector, or a scalar, so that it broadcasts along one axis of x.
func (c *call) along(v, x *value, axis int) *value {
	if v.Len() == 1 {
		return c.Reshape(v)
	}
	return c.Reshape(v, append([]int{v.Len()}, slices.Repeat([]int{1}, x.Rank()-1-x.Axis(axis))...)...)
}

// with returns a copy of list in which element i is v.
func with(list []int, i, v int) []int {
	list = slices.Clone(list)
	list[i] = v
	return list
}

// tabulate returns f(0) to f(n-1).
func tabulate(n int, f func(i int) int) []int {
	if n < 0 || n > array.MaxBytes/8 {
		abort.Errorf("invalid length %d", n)
	}
	list := make([]int, n)
	for i := range list {
		list[i] = f(i)
	}
	return list
}

func sequence(n int) []int { return tabulate(n, func(i int) int { return i }) }

// pick gathers the positions f(0) to f(n-1) of an axis.
func (c *call) pick(x *value, axis, n int, f func(i int) int) *value {
	return c.Gather(x, axis, c.Static(array.Ints(tabulate(n, f)...)))
}

func ceilDiv(a, b int) int { return (a + b - 1) / b }
