package machine

import (
	"errors"
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

// ErrNotFinite ends a run that would have made a variable NaN or infinite.
var ErrNotFinite = errors.New("a gradient or the new state is not finite")

// RequireFinite aborts with ErrNotFinite unless the sum of the squares of all checked elements is finite, as Adam's
// second moment must be. The test needs a download, so the vector carried travels with it, and is returned in the
// module's memory. In a Store's run with nothing to check, carried stays on the device.
func (m *Machine) RequireFinite(carried *Value, checked []*Value) *Value {
	if m.store != nil && len(checked) == 0 {
		return m.Reshape(carried, carried.Len())
	}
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
