package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"

	"idlemesh/gpu/kernel"
)

// columns takes apart one block each of as many columns as a vector has lanes. Their bytes are
// transposed while they are still packed; after that each lane does what kernel.Unpacked does.
type columns struct {
	*reader
	fours          []reg.Register // every fourth column's block
	stride, thrice reg.Register
	room           Mem         // the next free vector
	turned         map[int]Mem // where the transposed words are, by the offset of their first
	halves         map[int]Mem
}

func (c *columns) at(column, offset int) Mem {
	m := [4]Mem{{}, {Index: c.stride, Scale: 1}, {Index: c.stride, Scale: 2}, {Index: c.thrice, Scale: 1}}[column%4]
	m.Base, m.Disp = c.fours[column/4], offset
	return m
}

// keep puts a vector aside.
func (c *columns) keep(v Op) Mem {
	m := c.room
	if m.Disp >= 4*stripRoom {
		panic("no room for a block of " + c.Name)
	}
	VMOVUPS(v, m)
	c.room.Disp += c.size()
	return m
}

// word returns the word that holds the i-th of so many bytes from an offset on: 16 or 32.
func (c *columns) word(offset, bytes, i int) Mem {
	if _, ok := c.turned[offset]; !ok {
		c.turned[offset] = c.room
		var quarters [2][4]reg.VecVirtual
		for column := range 4 {
			quarters[0][column], quarters[1][column] = c.gather(column, offset, bytes)
		}
		for _, q := range quarters[:bytes/16] {
			c.transpose(q)
		}
	}
	return c.turned[offset].Offset(i / 4 * c.size())
}

// gather returns 16 bytes each of every fourth column, and of 32 bytes the rest.
func (c *columns) gather(column, offset, bytes int) (first, rest reg.VecVirtual) {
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

// transpose keeps four vectors with their words transposed, four by four.
func (c *columns) transpose(q [4]reg.VecVirtual) {
	for _, mix := range []func(...Op){VPUNPCKLDQ, VPUNPCKHDQ} {
		x, y, v := c.vector(), c.vector(), c.vector()
		mix(q[1], q[0], x)
		mix(q[3], q[2], y)
		VPUNPCKLQDQ(y, x, v)
		c.keep(v)
		VPUNPCKHQDQ(y, x, v)
		c.keep(v)
	}
}

// extract sets v to the bits that a mask keeps of words moved to the right, or if that is negative to the left.
func (c *columns) extract(from Op, by, mask int, v reg.VecVirtual) reg.VecVirtual {
	if !c.wide || by == 0 && mask == -1 {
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

// moved returns what a mask keeps of a word of scales, in which bit 0 of the byte at offset has gone to another bit.
func (c *columns) moved(offset, to, mask int) reg.VecVirtual {
	from := min(offset&^15, c.Bytes-16) // nothing is read behind the block
	return c.extract(c.word(from, 16, offset-from), (offset-from)%4*8-to, mask, c.vector())
}

// bits returns n bits of the byte at offset, moved from one bit to another.
func (c *columns) bits(offset, n, from, to int) reg.VecVirtual {
	return c.moved(offset, to-from, (1<<n-1)<<to)
}

// half returns the binary16 at offset.
func (c *columns) half(offset int) Mem {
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
		c.halves[offset] = c.keep(v)
	}
	return c.halves[offset]
}

// times returns integers, less some, times the binary16 at offset.
func (c *columns) times(v reg.VecVirtual, less, offset int) reg.VecVirtual {
	if less != 0 {
		VPSUBD(c.constant(all(less)), v, v)
	}
	VCVTDQ2PS(v, v)
	VMULPS(c.half(offset), v, v)
	return v
}

// scales returns that of group g, and its minimum if there is one.
func (c *columns) scales(g int) (scale, least Op) {
	switch c.t {
	case kernel.Q2K:
		return c.times(c.bits(g, 4, 0, 0), 0, 80), c.times(c.bits(g, 4, 4, 0), 0, 82)
	case kernel.Q3K:
		return c.times(c.both(c.bits(96+g%8, 4, g/8*4, 0), c.bits(104+g%4, 2, g/4*2, 4)), 32, 108), nil
	case kernel.Q4K, kernel.Q5K:
		if g < 4 {
			return c.times(c.bits(4+g, 6, 0, 0), 0, 0), c.times(c.bits(8+g, 6, 0, 0), 0, 2)
		}
		return c.times(c.both(c.bits(8+g, 4, 0, 0), c.bits(g, 2, 6, 4)), 0, 0), c.times(c.both(c.bits(8+g, 4, 4, 0), c.bits(4+g, 2, 6, 4)), 0, 2)
	case kernel.Q6K:
		v := c.moved(192+g, 24, -1)
		VPSRAD(U8(24), v, v)
		return c.times(v, 0, 208), nil
	case kernel.IQ4XS:
		return c.times(c.both(c.bits(4+g/2, 4, g%2*4, 0), c.bits(2+g/4, 2, g%4*2, 4)), 32, 0), nil
	case kernel.Q41, kernel.Q51:
		least = c.vector()
		VXORPS(c.half(2), c.loaded(all(1<<31)), least)
	}
	return c.half(0), least
}

// integers sets v to those of four elements from e on, as reader.integers has them.
func (c *columns) integers(e int, v reg.VecVirtual) {
	take := func(f field, v reg.VecVirtual) reg.VecVirtual {
		offset, shift := f.place(e / 32)
		return c.extract(c.word(offset, 32, e%32), shift-f.to, f.mask(), v)
	}
	switch fields := fieldsOf[c.t]; {
	case fields != nil:
		if take(fields[0], v); len(fields) > 1 {
			c.both(v, take(fields[1], c.vector()))
		}
	case c.t != kernel.Q80:
		c.extract(c.word(c.Bytes-c.Elements/2+e/32*16, 16, e%16), e%32/16*4, 0x0f0f0f0f, v)
	case c.vnni:
		VPXORD(c.word(2, 32, e), c.constant(eachByte(128)), v)
	default:
		VMOVUPS(c.word(2, 32, e), v)
	}
	switch c.t {
	case kernel.IQ4NL, kernel.IQ4XS:
		c.levels(v)
	case kernel.Q50, kernel.Q51:
		fifth := c.bits(c.Bytes-20+e/8, 4, e%8, 4)
		VPMULLD(c.constant(all(1|1<<7|1<<14|1<<21)), fifth, fifth) // a bit to each byte
		c.both(v, c.extract(fifth, 0, 0x10101010, fifth))
	}
}
