package machine

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// A QuantizedLayer is a linear layer with a matrix of 8-bit weights. The other tensors have one element, or one for
// each column, and Zero and Bias may be nil.
type QuantizedLayer struct{ Weights, Scale, Zero, Bias *Value }

// A packedLayer holds the operands B and C of the gemm_affine kernel for a layer.
type packedLayer struct {
	QuantizedLayer
	panels, table kernel.Buffer
}

// SuitsInt8 reports whether Int8Linear can apply a layer to x.
func (m *Machine) SuitsInt8(x *Value, l QuantizedLayer) bool {
	w := l.Weights
	if !m.Kernels.Has(kernel.GemmAffine) || m.folding || w.Rank() != 2 || x.Rank() == 0 || x.Len() == 0 {
		return false
	}
	k, n := w.Dim(0), w.Dim(1)
	fits := func(v *Value) bool {
		return v == nil || v.IsTensor() && v.store.constant && (v.store.host != nil || v.store.weight != nil) &&
			v.Rank() <= 1 && (v.Len() == 1 || v.Len() == n)
	}
	return w.store.weight != nil && w.IsDense() && w.Len() == w.store.len &&
		(w.Type == array.Int8 || w.Type == array.Uint8) &&
		x.Dim(-1) == k && k%kernel.PanelDepth == 0 && k <= kernel.MaxAffineDepth && n > 0 && n%kernel.PanelColumns == 0 &&
		fits(l.Scale) && fits(l.Zero) && fits(l.Bias)
}

// Int8Linear quantizes x to uint8 with a scale and a zero point, and applies a layer to it in integer arithmetic.
func (m *Machine) Int8Linear(x, scale, zero *Value, l QuantizedLayer) *Value {
	k, n, p := l.Weights.Dim(0), l.Weights.Dim(1), m.pack(l)
	for i, v := range []*Value{scale, zero} {
		m.emit(kernel.Command{Op: kernel.Copy, A: m.operand(v), M: 1, N: 1,
			Dst: kernel.Operand{Buffer: p.table, Offset: 4 * uint64(4*n+i)}})
	}
	rows := m.Reshape(m.Dense(x), x.Len()/k, k)
	out := m.Empty(x.Type, rows.Dim(0), n)
	for at, count := range m.Parts(rows.Dim(0), n, m.mostOutputs(k)) {
		m.emit(kernel.Command{Op: kernel.GemmAffine, A: m.operand(rows.At(0, at)), Dst: m.operand(out.At(0, at)),
			B: kernel.Operand{Buffer: p.panels, Type: kernel.I8}, C: kernel.Operand{Buffer: p.table},
			M: uint32(count), N: uint32(n), K: uint32(k)})
	}
	return m.Reshape(out, append(slices.Clone(x.Shape[:x.Rank()-1]), n)...)
}

// pack prepares a layer at its first use. Its commands bypass the trace, since they run only once.
func (m *Machine) pack(l QuantizedLayer) packedLayer {
	if i := slices.IndexFunc(m.packed, func(p packedLayer) bool { return p.QuantizedLayer == l }); i >= 0 {
		return m.packed[i]
	}
	shift := float32(0) // The kernel's weights are signed.
	if l.Weights.Type == array.Uint8 {
		shift = 128
	}
	k, n := uint32(l.Weights.Dim(0)), uint32(l.Weights.Dim(1))
	size := uint64(k) * uint64(n)
	table := m.newBuffer(4 * uint64(4*n+2))
	m.upload(table, m.layerTable(l, shift))
	p := packedLayer{l, m.newBuffer(size).buffer, table.buffer}
	weights := kernel.Operand{Buffer: m.loadWeight(l.Weights.store.weight).buffer}
	spare := kernel.Operand{Buffer: m.newBuffer(4 * size).buffer}
	const width, depth = kernel.PanelColumns, kernel.PanelDepth
	m.submit(
		kernel.Command{Op: kernel.Expression, Dst: weights, A: weights, M: 1, N: 1, K: 1, L: k * n,
			Params: Arg(0).Sub(kernel.Constant(shift)).Encode()},
		kernel.Command{
			Op: kernel.Reduce, Dst: spare, A: weights, M: 1, N: k, K: n,
			Params: [10]uint32{kernel.ReduceFunction: kernel.ReduceSum},
		},
		kernel.Command{Op: kernel.Cast, Dst: kernel.Operand{Buffer: p.table, Type: kernel.I32, Offset: 4 * 3 * uint64(n)},
			A: spare, M: 1, N: n},
		kernel.Command{Op: kernel.Transpose, Dst: spare, A: weights, M: k / depth, N: depth, K: n / width, L: width,
			Params: [10]uint32{kernel.TransposePermutation: 0x1302}},
		kernel.Command{Op: kernel.Cast, Dst: kernel.Operand{Buffer: p.panels, Type: kernel.I8}, A: spare, M: k, N: n})
	m.freeBuffer(weights.Buffer)
	m.freeBuffer(spare.Buffer)
	m.packed = append(m.packed, p)
	return p
}

// layerTable returns the scale, the bias and the shifted zero point of each column. The last travel as the bits of
// floats.
func (m *Machine) layerTable(l QuantizedLayer, shift float32) *array.Array {
	n := l.Weights.Dim(1)
	row := func(v *Value) []float32 {
		if v == nil { // Adding -0 changes no number.
			v = m.Literal(math.Float32frombits(1 << 31))
		}
		return m.Read(v.Expand([]int{n})).Cast(array.Float32).F
	}
	table := slices.Concat(row(l.Scale), row(l.Bias))
	for _, zero := range row(l.Zero) {
		table = append(table, math.Float32frombits(uint32(int32(zero-shift))))
	}
	return &array.Array{Type: array.Float32, F: table}
}
