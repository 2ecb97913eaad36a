// Package op has a typed builder for every kernel.
//
// A builder is a struct that names the kernel's operands, sizes and parameters. Its method Command encodes them:
//
//	relu := op.Unary{Dst: y, X: x, Rows: 1, Cols: n, Func: op.UnaryReLU}.Command()
//	_, err := op.SubmitAll(device, relu)
//
// Where a kernel needs one element type, the builder gives it to an operand that has the default type, F32. The device
// validates commands when they are submitted. All functions are safe for concurrent use.
package op

//go:generate go run ../internal/bindgen ../../..

import (
	"cmp"
	"math"

	"idlemesh/gpu/kernel"
)

// At returns an F32 operand at the start of a buffer.
func At(b kernel.Buffer) kernel.Operand { return kernel.Operand{Buffer: b} }

// Ints returns an I32 operand at the start of a buffer.
func Ints(b kernel.Buffer) kernel.Operand { return kernel.Operand{Buffer: b, Type: kernel.I32} }

// MXFP4 returns the operand with the type MXFP4.
func MXFP4(o kernel.Operand) kernel.Operand {
	o.Type = kernel.MXFP4
	return o
}

// unknownChoice encodes a value that is none of its type's constants. Kernels refuse it as a function and as a flag.
const unknownChoice = 0x8000

// defaultType replaces only the type F32, so that the device still refuses an operand of a conflicting type.
func defaultType(o kernel.Operand, t kernel.DType) kernel.Operand {
	if o.Type == kernel.F32 {
		o.Type = t
	}
	return o
}

func typeLike(o, other kernel.Operand) kernel.Operand { return defaultType(o, other.Type) }

func randomType(o kernel.Operand, d Distribution) kernel.Operand {
	if d == RandomBits {
		return defaultType(o, kernel.I32)
	}
	return o
}

func pageTableType(o kernel.Operand, pages uint32) kernel.Operand {
	if pages > 0 {
		return defaultType(o, kernel.I32)
	}
	return o
}

// elementBits converts v to the element type of o, by the rules of the Cast kernel.
func elementBits(v float64, o kernel.Operand) uint32 {
	switch {
	case o.Type != kernel.I32:
		return floatBits(float32(v))
	case math.IsNaN(v):
		return 0
	}
	return uint32(int32(min(max(v, math.MinInt32), math.MaxInt32)))
}

func flagIf(set bool, flag uint16) uint16 {
	if set {
		return flag
	}
	return 0
}

func floatBits(v float32) uint32  { return math.Float32bits(v) }
func lowWord(v uint64) uint32     { return uint32(v) }
func highWord(v uint64) uint32    { return uint32(v >> 32) }
func packPair(v [2]uint16) uint32 { return uint32(v[0]) | uint32(v[1])<<16 }

// packAxes gives each axis four bits. It saturates, so that an invalid axis stays invalid.
func packAxes(axes [4]uint32) (packed uint32) {
	for i, axis := range axes {
		packed |= min(axis, 15) << (4 * i)
	}
	return packed
}

// axisStride returns an operand's stride along an axis. Without strides, it is dense apart from its broadcast axes.
func axisStride(strides [4]uint32, broadcast [4]bool, shape [4]uint32, axis int) uint32 {
	if broadcast[axis] {
		return 0
	}
	if strides != [4]uint32{} {
		return strides[axis]
	}
	stride := uint32(1)
	for i := axis + 1; i < len(shape); i++ {
		if !broadcast[i] {
			stride = saturatingMul(stride, shape[i])
		}
	}
	return stride
}

// batchStride leaves the stride at 0 if there is no batch, because the device then refuses any other.
func batchStride(stride uint32, broadcast bool, batch, dense uint32) uint32 {
	switch {
	case broadcast:
		return 0
	case stride == 0 && batch > 1:
		return dense
	}
	return stride
}

// matrixSize returns the number of elements in a stored matrix, including the padding of its rows.
func matrixSize(rows, cols uint32, transposed bool, lead uint32) uint32 {
	if transposed {
		rows, cols = cols, rows
	}
	return saturatingMul(rows, cmp.Or(lead, cols))
}

func scaleBits(scale float32, headDim uint32) uint32 {
	return floatBits(cmp.Or(scale, float32(1/math.Sqrt(float64(headDim)))))
}

func betaIndex(index, tokens, heads uint32) uint32 {
	return cmp.Or(index, saturatingMul(tokens, heads))
}

func saturatingMul(a, b uint32) uint32 { return uint32(min(uint64(a)*uint64(b), math.MaxUint32)) }
