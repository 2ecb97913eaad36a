package graph

import "math"

// A pattern reports whether a value has a certain form, and may bind parts of it to variables.
type pattern func(Var) bool

// A matcher builds patterns over one graph.
type matcher struct {
	Constants
	producer []*Node
	uses     []int32
}

// Constants describes the values that are known at load time.
type Constants interface {
	// Scalar returns the value of v if it is a constant of one element and at most one axis.
	Scalar(v Var) (float64, bool)
	// FloatRank returns the number of axes of v if it is a floating-point constant.
	FloatRank(v Var) (int, bool)
}

// op matches the first output of an operator whose leading inputs match the given patterns. The patterns are tried
// from left to right, so a later one may refer to what an earlier one has bound.
func (m *matcher) op(name string, inputs ...pattern) pattern {
	commutes := name == "Add" || name == "Mul"
	return func(v Var) bool {
		n := m.producer[v]
		if n == nil || n.Op != name || len(n.In) < len(inputs) || commutes && len(n.In) != 2 {
			return false
		}
		ok := true
		for i, p := range inputs {
			ok = ok && p(n.In[i])
		}
		return ok || commutes && inputs[0](n.In[1]) && inputs[1](n.In[0])
	}
}

// product matches a·b·c in any order and grouping.
func (m *matcher) product(a, b, c pattern) pattern {
	return either(m.op("Mul", m.op("Mul", a, b), c), m.op("Mul", m.op("Mul", a, c), b),
		m.op("Mul", a, m.op("Mul", b, c)))
}

// number matches a scalar constant, also after it has been rounded to float16.
func (m *matcher) number(want float64) pattern {
	tolerance := 0x1p-11 * math.Abs(want)
	if 2*want == math.Round(2*want) {
		tolerance = 0
	}
	return func(v Var) bool {
		have, ok := m.Scalar(v)
		return ok && math.Abs(have-want) <= tolerance
	}
}

func (m *matcher) isVector(v Var) bool {
	rank, ok := m.FloatRank(v)
	return ok && rank == 1
}

// once matches a value that matches p and has a single reader, so that fusing it repeats no work.
func (m *matcher) once(p pattern) pattern { return func(v Var) bool { return m.uses[v] == 1 && p(v) } }

// node matches p and binds the node that produces the value.
func (m *matcher) node(n **Node, p pattern) pattern {
	return func(v Var) bool {
		*n = m.producer[v]
		return *n != nil && p(v)
	}
}

// bind matches any value that is not omitted, and stores it in x.
func bind(x *Var) pattern {
	return func(v Var) bool {
		*x = v
		return v != 0
	}
}

// same matches the value that is bound to x.
func same(x *Var) pattern { return func(v Var) bool { return v == *x } }

// optional matches with, or else clears x and matches without.
func optional(x *Var, with, without pattern) pattern {
	return func(v Var) bool {
		if with(v) {
			return true
		}
		*x = 0
		return without(v)
	}
}

func both(a, b pattern) pattern { return func(v Var) bool { return a(v) && b(v) } }

func either(patterns ...pattern) pattern {
	return func(v Var) bool {
		for _, p := range patterns {
			if p(v) {
				return true
			}
		}
		return false
	}
}
