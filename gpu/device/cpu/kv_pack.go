package cpu

import (
	"encoding/binary"
	"math"

	"idlemesh/gpu/kernel"
)

// packedIndex returns the index in a block of a packed page of element d of row r.
func packedIndex(values bool, r, d int) int {
	const n = kernel.PageRows
	if values {
		return d/n*n*n + r*n + d%n
	}
	return d*n + r
}

// scaleOffset returns the byte offset in a Q8_0 block of the scale of element d of row r.
func scaleOffset(dim, r, d int) int {
	return kernel.PageRows*dim + 2*(d/kernel.Block*kernel.PageRows+r)
}

func (o *call) kvPack() {
	heads, dim := int(o.c.L), int(o.c.K)
	size := kernel.PackedBlock(o.c.Dst.Type, dim)
	for i := range 2 * heads {
		block, values, rows := asBytes(o.dst)[i*size:][:size], i >= heads, o.a
		if values {
			rows = o.b
		}
		for token := range int(o.c.M) {
			r, src := int(o.c.Params[kernel.KVRow])+token, frow(rows, token*heads+i%heads, dim)
			if o.c.Dst.Type == kernel.Q80 {
				packRowQ8(block, values, r, src)
				continue
			}
			for d, v := range src {
				binary.LittleEndian.PutUint16(block[2*packedIndex(values, r, d):], kernel.ToHalf(v))
			}
		}
	}
}

func packRowQ8(block []byte, values bool, r int, src []float32) {
	for from := 0; from < len(src); from += kernel.Block {
		var largest uint32 // Magnitudes have the order of their bits, and NaN is above all others.
		for _, v := range src[from:][:kernel.Block] {
			largest = max(largest, math.Float32bits(v)&^(1<<31))
		}
		m, stored := math.Float32frombits(largest), block[scaleOffset(len(src), r, from):]
		binary.LittleEndian.PutUint16(stored, kernel.ToHalf(m/127+(m-m))) // m-m is NaN unless m is finite.
		scale := kernel.Half(stored)
		for d := from; d < from+kernel.Block; d++ {
			var q int8
			if scale > 0 {
				q = int8(max(min(math.RoundToEven(float64(src[d]/scale)), 127), -127))
			}
			block[packedIndex(values, r, d)] = byte(q)
		}
	}
}

// blockOffset returns the byte offset in B of a head's keys or values in the i-th page of the sequence.
func (o *call) blockOffset(values bool, head, i int) int {
	heads, page := int(o.c.L), int(min(o.d[i], o.c.Params[kernel.AttentionPages]-1))
	return ((2*page+pick(values, 1, 0))*heads + head) * kernel.PackedBlock(o.c.B.Type, int(o.c.K))
}

// unpackRow writes a head's key or value in a KV cache row to dst, with its elements stride apart.
func (o *call) unpackRow(dst []float32, stride int, values bool, head, row int) {
	block, r, dim := asBytes(o.b)[o.blockOffset(values, head, row/kernel.PageRows):], row%kernel.PageRows, int(o.c.K)
	var scale float32
	for d := range dim {
		i := packedIndex(values, r, d)
		if o.c.B.Type == kernel.F16 {
			dst[d*stride] = kernel.Half(block[2*i:])
			continue
		}
		if d%kernel.Block == 0 {
			scale = kernel.Half(block[scaleOffset(dim, r, d):])
		}
		dst[d*stride] = scale * float32(int8(block[i]))
	}
}
