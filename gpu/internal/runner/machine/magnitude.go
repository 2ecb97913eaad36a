package machine

import "math"

// Periodic must wait for the device unless it knows that its angles are small. Those of rotary and sinusoidal
// embeddings are products of positions and frequencies, both of which the host has. Such products therefore carry a
// bound.

// maxBoundedLen is the most elements that the host scans for a bound.
const maxBoundedLen = 1 << 16

// A bound returns an upper limit for the magnitudes of a tensor's elements in the current run, apart from rounding.
type bound func() float64

// bound returns nil if the host cannot tell one.
func (v *Value) bound() bound {
	s := v.store
	first, last := v.span()
	if s.bound != nil || last-first >= maxBoundedLen || s.host == nil && (s.weight == nil || s.heavy) {
		return s.bound
	}
	return func() (largest float64) {
		if s.host == nil && s.weight != nil {
			s.host = s.weight.load()
		}
		if s.host == nil { // It is a variable, and has changed since.
			return math.Inf(1)
		}
		for i := first; i <= last; i++ {
			largest = max(largest, math.Abs(s.host.At(i)))
		}
		return largest
	}
}

// boundProduct gives v a bound, if it is a sum of so many products of elements of a and b, and returns v.
func boundProduct(v, a, b *Value, terms int) *Value {
	if left, right := a.bound(), b.bound(); left != nil && right != nil {
		v.store.bound = func() float64 { return float64(terms) * left() * right() }
	}
	return v
}

// boundUnion gives v a bound, if it consists of elements of the parts, and returns v.
func boundUnion(v *Value, parts []*Value) *Value {
	bounds := make([]bound, len(parts))
	for i, p := range parts {
		if bounds[i] = p.bound(); bounds[i] == nil {
			return v
		}
	}
	v.store.bound = func() (largest float64) {
		for _, b := range bounds {
			largest = max(largest, b())
		}
		return largest
	}
	return v
}
