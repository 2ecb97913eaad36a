// Package shapes is a library that kernels call.
package shapes

// A Vector has methods with both kinds of receivers.
type Vector struct{ X, Y, Z int32 }

// Origin is a variable that another package reads.
var Origin = Vector{1, 2, 3}

// Plus returns the sum.
func (v Vector) Plus(w Vector) Vector { return Vector{v.X + w.X, v.Y + w.Y, v.Z + w.Z} }

// Rotate permutes the coordinates.
func (v *Vector) Rotate() { *v = Vector{v.Y, v.Z, v.X} }

// Hash mixes the coordinates.
func (v Vector) Hash() uint64 { return uint64(v.X)*31 + uint64(v.Y)*961 + uint64(v.Z) }

// A Stack is a generic type.
type Stack[T any] struct {
	items [8]T
	n     int
}

// Push adds an item.
func (s *Stack[T]) Push(x T) {
	s.items[s.n] = x
	s.n++
}

// Pop removes the last item.
func (s *Stack[T]) Pop() (x T, ok bool) {
	if s.n == 0 {
		return x, false
	}
	s.n--
	return s.items[s.n], true
}
