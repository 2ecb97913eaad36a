package machine

import (
	"cmp"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// sumWidth is the number of elements in one partial sum. Short rows let all of a device's threads take part.
const sumWidth = 1 << 12

func partialSums(v *Value) int { return (v.Len() + sumWidth - 1) / sumWidth }

// sumOfSquares returns a vector with one element. A broadcast element counts once.
func (m *Machine) sumOfSquares(values []*Value) *Value {
	var distinct []*Value
	for _, v := range values {
		if v.Len() > 0 {
			distinct = append(distinct, v.Compact().inStorageOrder())
		}
	}
	if len(distinct) == 0 {
		return m.Static(array.New(array.Float32, 1))
	}
	partial, total := m.partialSquares(distinct), m.Empty(array.Float32, 1)
	m.reduceRows(kernel.ReduceSum, m.operand(total), m.operand(partial), 1, partial.Len())
	return total
}

// Norms returns a vector with the L2 norm of each value, none of which may be empty. Its commands form two runs of
// independent ones, each of which a GPU can launch at once.
func (m *Machine) Norms(values []*Value) *Value {
	partial, totals := m.partialSquares(values), m.Empty(array.Float32, len(values))
	row := 0
	for i, v := range values {
		m.reduceRows(kernel.ReduceSum, m.operand(totals.At(0, i)), m.operand(partial.At(0, row)), 1, partialSums(v))
		row += partialSums(v)
	}
	return m.Unary(kernel.Sqrt, totals.Donate(), 0, 0)
}

// partialSquares returns a vector with the partial sums of the squares of each value, in row-major order.
func (m *Machine) partialSquares(values []*Value) *Value {
	rows := 0
	for _, v := range values {
		rows += partialSums(v)
	}
	partial, row := m.Empty(array.Float32, rows), 0
	for _, v := range values {
		mark := m.Mark()
		v = m.Dense(v)
		whole, rest := v.Len()/sumWidth, v.Len()%sumWidth
		if whole > 0 {
			m.reduceRows(kernel.ReduceSquares, m.element(partial, []int{row}, []int{1}), m.operand(v), whole, sumWidth)
			row += whole
		}
		if rest > 0 {
			tail := m.element(v, []int{whole}, []int{sumWidth})
			m.reduceRows(kernel.ReduceSquares, m.element(partial, []int{row}, []int{1}), tail, 1, rest)
			row++
		}
		m.Collect(mark)
	}
	return partial
}

func (m *Machine) reduceRows(f kernel.Function, dst, src kernel.Operand, rows, width int) {
	m.emit(kernel.Command{
		Op: kernel.Reduce, Dst: dst, A: src, M: uint32(rows), N: uint32(width), K: 1,
		Params: [10]uint32{kernel.ReduceFunction: f},
	})
}

// inStorageOrder permutes the axes of v by falling stride, which makes a transposed tensor dense without a copy.
func (v *Value) inStorageOrder() *Value {
	axes := make([]int, v.Rank())
	for i := range axes {
		axes[i] = i
	}
	slices.SortStableFunc(axes, func(a, b int) int { return cmp.Compare(v.strides[b], v.strides[a]) })
	return v.Transpose(axes...)
}
