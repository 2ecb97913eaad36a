package machine

import (
	"cmp"
	"errors"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx/internal/abort"
	"idlemesh/gpu/model/onnx/internal/array"
)

// ErrNotFinite ends a run that would have made a variable NaN or infinite.
var ErrNotFinite = errors.New("a gradient or the new state is not finite")

// sumWidth is the number of elements in one partial sum. Short rows let all of a device's threads take part.
const sumWidth = 1 << 12

// RequireFinite aborts with ErrNotFinite unless the sum of the squares of all checked elements is finite, as Adam's
// second moment must be. It returns the vector carried on the host, so that one download serves both purposes.
func (m *Machine) RequireFinite(carried *Value, checked []*Value) *Value {
	both := m.Concat(0, m.sumOfSquares(checked), m.Reshape(carried, carried.Len()))
	if !m.Dry {
		both = m.Eval(func(in []*array.Array) *array.Array {
			if sum := in[0].At(0); math.IsNaN(sum) || math.IsInf(sum, 0) {
				abort.On(ErrNotFinite)
			}
			return in[0]
		}, both)
	}
	return both.Slice(0, 1, carried.Len(), 1)
}

// sumOfSquares returns a vector with one element. A broadcast element counts once.
func (m *Machine) sumOfSquares(values []*Value) *Value {
	rows := 0
	for _, v := range values {
		rows += (v.Compact().Len() + sumWidth - 1) / sumWidth
	}
	if rows == 0 {
		return m.Static(array.New(array.Float32, 1))
	}
	partial, row := m.Empty(array.Float32, rows), 0
	for _, v := range values {
		mark := m.Mark()
		v = m.Dense(v.Compact().inStorageOrder())
		whole, rest := v.Len()/sumWidth, v.Len()%sumWidth
		if whole > 0 {
			m.reduceRows(kernel.SquaresOf, m.element(partial, []int{row}, []int{1}), m.operand(v), whole, sumWidth)
			row += whole
		}
		if rest > 0 {
			tail := m.element(v, []int{whole}, []int{sumWidth})
			m.reduceRows(kernel.SquaresOf, m.element(partial, []int{row}, []int{1}), tail, 1, rest)
			row++
		}
		m.Collect(mark)
	}
	total := m.Empty(array.Float32, 1)
	m.reduceRows(kernel.SumOf, m.operand(total), m.operand(partial), 1, rows)
	return total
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
