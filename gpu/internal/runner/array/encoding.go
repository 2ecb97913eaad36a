package array

import (
	"encoding/binary"
	"math"
	"unsafe"

	"idlemesh/gpu/internal/runner/abort"
)

// Decode reads little-endian elements. A float32 result may share memory with data.
func Decode(t Type, shape []int, data []byte) *Array {
	n, size := Count(shape), t.Size()
	if size > 0 && len(data) != n*size {
		abort.Errorf("a %v tensor of shape %v needs %d bytes, not %d", t, shape, n*size, len(data))
	}
	if p := unsafe.Pointer(unsafe.SliceData(data)); t == Float32 && n > 0 && uintptr(p)%4 == 0 {
		return &Array{Type: t, Shape: shape, F: unsafe.Slice((*float32)(p), n)}
	}
	a := New(t, shape...)
	if t == Uint8 { // Every step of a training run decodes its images.
		elements := a.I[:len(data)]
		for i, b := range data {
			elements[i] = int64(b)
		}
		return a
	}
	for i := range n {
		b := data[i*size:]
		switch size {
		case 1:
			a.SetBits(i, uint64(b[0]))
		case 2:
			a.SetBits(i, uint64(binary.LittleEndian.Uint16(b)))
		case 4:
			a.SetBits(i, uint64(binary.LittleEndian.Uint32(b)))
		default:
			a.SetBits(i, binary.LittleEndian.Uint64(b))
		}
	}
	return a
}

// SetBits stores element i from its bit pattern in the array's type.
func (a *Array) SetBits(i int, bits uint64) {
	switch a.Type {
	case Float32:
		a.F[i] = math.Float32frombits(uint32(bits))
	case Float16:
		a.F[i] = fromHalf(uint16(bits))
	case BFloat16:
		a.F[i] = fromBFloat(uint16(bits))
	case Float64:
		a.F[i] = float32(math.Float64frombits(bits))
	default:
		a.I[i] = a.Type.Wrap(int64(bits))
	}
}

func (a *Array) bits(i int) uint64 {
	switch a.Type {
	case Float16:
		return uint64(toHalf(a.F[i]))
	case BFloat16:
		return uint64(toBFloat(a.F[i]))
	case Float64:
		return math.Float64bits(float64(a.F[i]))
	}
	return uint64(a.I[i])
}

// Bytes returns the elements in little-endian order. For float32 the result shares memory with a, which is valid
// because every supported platform is little-endian.
func (a *Array) Bytes() []byte {
	if a.Type == Float32 {
		return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(a.F))), 4*len(a.F))
	}
	n, size := a.Len(), a.Type.Size()
	data := make([]byte, n*size+8) // The spare bytes let every element be stored as a whole word.
	for i := range n {
		binary.LittleEndian.PutUint64(data[i*size:], a.bits(i))
	}
	return data[:n*size]
}
