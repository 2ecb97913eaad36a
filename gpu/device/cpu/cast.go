package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// cast converts elements in groups of four, so that two threads never write to the same word.
func (o *call) cast() {
	n := int(o.c.M) * int(o.c.N)
	o.forSpans((n+3)/4, 8, func(o *call, lo, hi int) {
		n := int(o.c.M) * int(o.c.N)
		o.castRange(4*lo, min(n, 4*hi))
	})
}

func (o *call) castRange(lo, hi int) {
	lo += o.castSIMD(lo, hi)
	switch from, to := o.c.A.Type, o.c.Dst.Type; {
	case from == kernel.I32 && to == kernel.F32:
		dst := floats(o.dst)[lo:hi]
		for i, v := range ints(o.a)[lo:hi] {
			dst[i] = float32(v)
		}
	case from == kernel.F32 && to == kernel.I32:
		dst := ints(o.dst)[lo:hi]
		for i, v := range floats(o.a)[lo:hi] {
			if v >= -0x1p31 && v < 0x1p31 {
				dst[i] = int32(v)
			} else {
				o.put(lo+i, float64(v))
			}
		}
	default:
		for i := lo; i < hi; i++ {
			o.put(i, o.get(i))
		}
	}
}

// get returns element i of A as a float64, which represents every element type exactly.
func (o *call) get(i int) float64 {
	switch o.c.A.Type {
	case kernel.BF16:
		b := asBytes(o.a)[2*i:]
		return float64(math.Float32frombits(uint32(b[0])<<16 | uint32(b[1])<<24))
	case kernel.I8:
		return float64(int8(asBytes(o.a)[i]))
	case kernel.I32:
		return float64(ints(o.a)[i])
	}
	return float64(floats(o.a)[i])
}

func (o *call) put(i int, v float64) {
	switch o.c.Dst.Type {
	case kernel.BF16:
		w := math.Float32bits(canon(float32(v)))
		if v == v {
			w += 0x7fff + w>>16&1
		}
		b := asBytes(o.dst)[2*i:]
		b[0], b[1] = byte(w>>16), byte(w>>24)
	case kernel.I8:
		asBytes(o.dst)[i] = byte(int8(integer(v, math.MinInt8, math.MaxInt8)))
	case kernel.I32:
		ints(o.dst)[i] = int32(integer(v, math.MinInt32, math.MaxInt32))
	default:
		floats(o.dst)[i] = canon(float32(v))
	}
}

func integer(v, lo, hi float64) int64 {
	if v != v {
		return 0
	}
	return int64(min(max(v, lo), hi))
}
