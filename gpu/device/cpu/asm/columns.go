package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"

	"idlemesh/gpu/kernel"
)

// A columnDecoder emits code that decodes quantized weights from 8 (AVX2) or 16 (AVX-512) matrix columns at once, one
// column per SIMD lane. The code transposes one still-encoded block of weights from each column. It then decodes
// those blocks in parallel, with the same results as the reference decoder kernel.Unpacked.
type columnDecoder struct {
	*decoder
	// fours[i] is a register that points to the current block of quantized weights in matrix column 4*i.
	fours          []reg.Register
	stride, thrice reg.Register
	scratch        Mem // next free address in the kernel's scratch buffer
	// transposed maps a byte offset in a weight block to the scratch address of the data already transposed from
	// there.
	transposed map[int]Mem
	halves     map[int]Mem
	// sixBits maps the number of a six-bit factor of Q4_K or Q5_K, divided by four, to the scratch address of those four.
	sixBits map[int]Mem
}

func (c *columnDecoder) at(column, offset int) Mem {
	m := [4]Mem{{}, {Index: c.stride, Scale: 1}, {Index: c.stride, Scale: 2}, {Index: c.thrice, Scale: 1}}[column%4]
	m.Base, m.Disp = c.fours[column/4], offset
	return m
}

// spill emits a store of vector register v to the kernel's scratch buffer and returns the address that it used.
func (c *columnDecoder) spill(v Op) Mem {
	m := c.scratch
	if m.Disp >= 4*stripScratch {
		panic("scratch memory is too small for a block of " + c.Name)
	}
	VMOVUPS(v, m)
	c.scratch.Disp += c.size()
	return m
}

// word returns the address of a vector with one lane per matrix column. Each lane holds the 32-bit word at byte
// position (offset + i) of that column's weight block. The first call for an offset emits code that transposes the 16
// or 32 bytes at that offset into the scratch buffer.
func (c *columnDecoder) word(offset, bytes, i int) Mem {
	if _, ok := c.transposed[offset]; !ok {
		c.transposed[offset] = c.scratch
		var quarters [2][4]reg.VecVirtual
		for column := range 4 {
			quarters[0][column], quarters[1][column] = c.gather(column, offset, bytes)
		}
		for _, q := range quarters[:bytes/16] {
			for _, v := range c.transpose(q) {
				c.spill(v)
			}
		}
	}
	return c.transposed[offset].Offset(i / 4 * c.size())
}

// gather emits code that loads 16 or 32 bytes from the weight blocks of matrix columns column, column+4 and so on,
// starting at byte offset. Each column fills one 128-bit lane of the results: first gets its first 16 bytes, and rest
// gets the other 16, if any.
func (c *columnDecoder) gather(column, offset, bytes int) (first, rest reg.VecVirtual) {
	first = c.vector()
	if c.wide && bytes == 32 {
		pairs := [2]reg.VecVirtual{ZMM(), ZMM()}
		for i, v := range pairs {
			VBROADCASTI64X4(c.at(column+8*i, offset), v)
			VINSERTI64X4(U8(1), c.at(column+8*i+4, offset), v, v)
		}
		VSHUFI32X4(U8(0x88), pairs[1], pairs[0], first)
		VSHUFI32X4(U8(0xdd), pairs[1], pairs[0], pairs[0])
		return first, pairs[0]
	}
	if c.wide {
		VBROADCASTI32X4(c.at(column, offset), first)
		for i := 1; i < 4; i++ {
			VINSERTI32X4(U8(i), c.at(column+4*i, offset), first, first)
		}
	} else {
		VBROADCASTI128(c.at(column, offset), first)
		VINSERTI128(U8(1), c.at(column+4, offset), first, first)
	}
	if bytes == 32 {
		rest, _ = c.gather(column, offset+16, 16)
	}
	return first, rest
}

// transpose emits a 4×4 transpose of 32-bit words across the four registers in q, separately for each 128-bit lane.
// It overwrites q, and returns the four results.
func (c *columnDecoder) transpose(q [4]reg.VecVirtual) []reg.VecVirtual {
	x, y := c.vector(), c.vector()
	VPUNPCKLDQ(q[1], q[0], x)
	VPUNPCKLDQ(q[3], q[2], y)
	VPUNPCKHDQ(q[1], q[0], q[0])
	VPUNPCKHDQ(q[3], q[2], q[2])
	VPUNPCKLQDQ(y, x, q[1])
	VPUNPCKHQDQ(y, x, q[3])
	VPUNPCKLQDQ(q[2], q[0], x)
	VPUNPCKHQDQ(q[2], q[0], q[2])
	return []reg.VecVirtual{q[1], q[3], x, q[2]}
}

// extract emits code that computes v = (from >> by) & mask in each 32-bit SIMD lane. A negative shift count shifts
// left.
func (c *columnDecoder) extract(from Op, by, mask int, v reg.VecVirtual) reg.VecVirtual {
	if pinned := c.pinned[mask]; pinned != nil && by == 0 {
		VPAND(from, pinned, v)
		return v
	}
	if !c.wide && !IsRegister(from) || by == 0 && mask == -1 {
		VMOVUPS(from, v)
		from = v
	}
	if by > 0 {
		VPSRLD(U8(by), from, v)
	} else if by < 0 {
		VPSLLD(U8(-by), from, v)
	}
	switch {
	case mask == -1:
	case c.wide && by == 0:
		VPANDD(from, c.constant(all(mask)), v)
	default:
		c.op(VPAND, VPANDD, c.constant(all(mask)), v, v)
	}
	return v
}

// shifted emits code that reads the byte at offset from each matrix column's weight block, one column per SIMD lane.
// The byte is moved so that it starts at bit position to, and the lane is then ANDed with mask.
func (c *columnDecoder) shifted(offset, to, mask int) reg.VecVirtual {
	from := min(offset&^15, c.Bytes-16) // Keep the 16-byte load inside the weight block.
	return c.extract(c.word(from, 16, offset-from), (offset-from)%4*8-to, mask, c.vector())
}

// bits emits code that extracts an n-bit field from each matrix column's weight block, one column per SIMD lane. The
// field starts at bit position from of the byte at offset. In the result it starts at bit position to.
func (c *columnDecoder) bits(offset, n, from, to int) reg.VecVirtual {
	return c.shifted(offset, to-from, (1<<n-1)<<to)
}

// half emits code that converts the float16 at byte offset of each matrix column's weight block to float32. It
// returns the scratch address of the resulting vector. Repeated calls for an offset reuse that vector.
func (c *columnDecoder) half(offset int) Mem {
	if _, ok := c.halves[offset]; !ok {
		v := c.bits(offset, 16, 0, 0)
		if c.wide {
			VPMOVDW(v, v.AsY())
			VCVTPH2PS(v.AsY(), v)
		} else {
			VPACKUSDW(v, v, v)
			VPERMQ(U8(8), v, v)
			VCVTPH2PS(v.AsX(), v)
		}
		c.halves[offset] = c.spill(v)
	}
	return c.halves[offset]
}

// times emits code that computes float32(v - less) * d in each SIMD lane. Here d is the float16 scale factor at byte
// offset of the weight block that the lane is decoding.
func (c *columnDecoder) times(v reg.VecVirtual, less, offset int) reg.VecVirtual {
	if less != 0 {
		VPSUBD(c.constant(all(less)), v, v)
	}
	VCVTDQ2PS(v, v)
	VMULPS(c.half(offset), v, v)
	return v
}

// sixBitFactor emits code that extracts one of the 16 integer factors of a Q4_K or Q5_K block. Factors 0 to 7 belong to
// the groups' scales, and the others to their minimums. The first call for four factors unpacks them all at once, one
// into each byte of a lane.
func (c *columnDecoder) sixBitFactor(n int) reg.VecVirtual {
	if _, ok := c.sixBits[n/4]; !ok {
		const eachOfFour = 0x01010101
		own := 4 + n/8*4
		var four reg.VecVirtual
		if n%8 < 4 {
			four = c.shifted(own, 0, 0x3f*eachOfFour)
		} else {
			four = c.or(c.shifted(12, -n/8*4, 0x0f*eachOfFour), c.shifted(own, -2, 0x30*eachOfFour))
		}
		c.sixBits[n/4] = c.spill(four)
	}
	const zeroOtherBytes = 0x80808000
	v := c.vector()
	VMOVUPS(c.sixBits[n/4], v)
	VPSHUFB(c.constant(func(lane int) int { return zeroOtherBytes | (lane%4*4 + n%4) }), v, v)
	return v
}

// scales emits code that decodes the dequantization parameters of quantization group g (16 or 32 weights) of a weight
// block, one matrix column per SIMD lane. A weight equals scale*integer - minimum. The minimum is nil for formats
// that use a fixed zero point instead.
func (c *columnDecoder) scales(g int) (scale, minimum Op) {
	switch c.t {
	case kernel.Q2K:
		return c.times(c.bits(g, 4, 0, 0), 0, 80), c.times(c.bits(g, 4, 4, 0), 0, 82)
	case kernel.Q3K:
		return c.times(c.or(c.bits(96+g%8, 4, g/8*4, 0), c.bits(104+g%4, 2, g/4*2, 4)), 32, 108), nil
	case kernel.Q4K, kernel.Q5K:
		return c.times(c.sixBitFactor(g), 0, 0), c.times(c.sixBitFactor(8+g), 0, 2)
	case kernel.Q6K:
		v := c.shifted(192+g, 24, -1)
		VPSRAD(U8(24), v, v)
		return c.times(v, 0, 208), nil
	case kernel.IQ4XS:
		return c.times(c.or(c.bits(4+g/2, 4, g%2*4, 0), c.bits(2+g/4, 2, g%4*2, 4)), 32, 0), nil
	case kernel.MXFP4:
		return c.spill(c.powerOfTwo(c.bits(0, 8, 0, 0))), nil
	case kernel.Q41, kernel.Q51:
		minimum = c.vector()
		VXORPS(c.half(2), c.loaded(all(1<<31)), minimum)
	}
	return c.half(0), minimum
}

// integers emits code that loads quantized weights e to e+3 of each matrix column's current block into v. Each 32-bit
// SIMD lane gets one column's four weights, one per byte. The bytes are unsigned, except for Q8_0 without VNNI.
func (c *columnDecoder) integers(e int, v reg.VecVirtual) {
	take := func(f field, v reg.VecVirtual) reg.VecVirtual {
		offset, shift := f.place(e / 32)
		return c.extract(c.word(offset, 32, e%32), shift-f.to, f.mask(), v)
	}
	switch fields := fieldsOf[c.t]; {
	case fields != nil:
		take(fields[0], v)
		if len(fields) > 1 {
			c.or(v, take(fields[1], c.vector()))
		}
	case c.t != kernel.Q80:
		c.extract(c.word(c.Bytes-c.Elements/2+e/32*16, 16, e%16), e%32/16*4, 0x0f0f0f0f, v)
	case c.vnni:
		c.op(VPXOR, VPXORD, c.word(2, 32, e), c.loaded(eachByte(128)), v)
	default:
		VMOVUPS(c.word(2, 32, e), v)
	}
	switch c.t {
	case kernel.IQ4NL, kernel.IQ4XS, kernel.MXFP4:
		c.levels(v)
	case kernel.Q50, kernel.Q51:
		fifth := c.bits(c.Bytes-20+e/8, 4, e%8, 4)
		// Move the fifth bit of each of the four weights into that weight's byte.
		VPMULLD(c.constant(all(1|1<<7|1<<14|1<<21)), fifth, fifth)
		c.or(v, c.extract(fifth, 0, 0x10101010, fifth))
	}
}
