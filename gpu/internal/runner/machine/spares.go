package machine

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
)

// These constants limit the recycled memory that a machine keeps, in arrays and in elements.
const maxSpares, maxSpareLen = 64, 4 << 20

// spares holds the memory of earlier results, oldest first.
type spares [][]float32

// Recycle gives the machine the elements of a result for a later one. The caller must not use them again.
func (m *Machine) Recycle(elements []float32) {
	m.spares = append(m.spares, elements)
	keep, total := 0, 0
	for _, s := range slices.Backward(m.spares) {
		if total += len(s); total > maxSpareLen || keep == maxSpares {
			break
		}
		keep++
	}
	m.spares = slices.Delete(m.spares, 0, len(m.spares)-keep)
}

// array returns a float32 array whose elements are undefined.
func (s *spares) array(shape []int) *array.Array {
	n := array.Count(shape)
	i := slices.IndexFunc(*s, func(elements []float32) bool { return len(elements) == n })
	if i < 0 {
		return array.New(array.Float32, shape...)
	}
	a := &array.Array{Type: array.Float32, Shape: shape, F: (*s)[i]}
	*s = slices.Delete(*s, i, i+1)
	return a
}
