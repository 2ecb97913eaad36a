package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// These constants must match those in package cpu. stripColumns is the row stride of the sums and stripScratch is the
// size of the scratch buffer. Both are counted in words.
const stripColumns, stripScratch = 32, 1024

// strip emits a matmul kernel that reads quantized weight blocks directly, without unpacking them first, and handles
// any number of rows. Its results are identical to those of the tile kernel. Each quantization group stays in
// registers while it is multiplied by every row. Weights are prefetched in address order.
func (r *decoder) strip() {
	function(r.name("strip", r.Name),
		"func(rows, k int, a *uint32, b *byte, stride, ahead int, sums, scratch *float32)")
	c := columnDecoder{
		decoder: r, stride: Load(Param("stride"), GP64()), thrice: GP64(), transposed: map[int]Mem{},
		halves: map[int]Mem{},
	}
	c.scratch, c.fours = Mem{Base: Load(Param("scratch"), GP64())}, []reg.Register{Load(Param("b"), GP64())}
	LEAQ(Mem{Base: c.stride, Index: c.stride, Scale: 2}, c.thrice)
	for i := 1; i < r.size()/16; i++ {
		c.fours = append(c.fours, GP64())
		LEAQ(Mem{Base: c.fours[i-1], Index: c.stride, Scale: 4}, c.fours[i])
	}
	k, a, ahead := Load(Param("k"), GP64()), Load(Param("a"), GP64()), Load(Param("ahead"), GP64())
	ADDQ(c.fours[0], ahead)
	JMP(LabelRef("constants"))
	Label("block")
	c.block(a, ahead)
	for _, b := range c.fours {
		ADDQ(U32(r.Bytes), b)
	}
	SUBQ(U32(r.Elements), k)
	JNZ(LabelRef("block"))
	finish()
	r.constants("block")
}

// A group is one quantization group of every column, decoded into registers.
type group struct {
	*decoder
	ints           []reg.VecVirtual
	scale, minimum reg.VecVirtual
	a, sums        reg.Register
}

// This method emits code that decodes a weight block one quantization group at a time. All groups share one copy of
// the loop over rows, which they call like a subroutine, because a separate copy for each group would overflow the
// micro-op cache.
func (c *columnDecoder) block(a, ahead reg.Register) {
	g := group{decoder: c.decoder, scale: c.vector(), minimum: c.vector(), a: a}
	for range c.Group / 4 {
		g.ints = append(g.ints, c.vector())
	}
	groups, bytes, line, next := c.Elements/c.Group, c.Bytes*c.size()/4, 0, GP32()
	for i := range groups {
		Label(fmt.Sprint("group", i))
		for ; line < (i+1)*bytes/groups; line += 64 {
			PREFETCHT1(Mem{Base: ahead, Disp: line})
		}
		scale, minimum := c.scales(i)
		if VMOVUPS(scale, g.scale); minimum != nil {
			VMOVUPS(minimum, g.minimum)
		}
		for w, v := range g.ints {
			c.integers(i*c.Group+4*w, v)
		}
		MOVL(U32(i+1), next)
		JMP(LabelRef("rows"))
	}
	Label("rows")
	g.rows()
	goToGroup(next, 1, groups)
	Label(fmt.Sprint("group", groups))
	ADDQ(U32(bytes), ahead)
}

// goToGroup emits a binary search that jumps to the code for one quantization group. The given register holds the
// group's index, which lies in [first, last].
func goToGroup(number reg.Register, first, last int) {
	if first == last {
		JMP(LabelRef(fmt.Sprint("group", first)))
		return
	}
	middle := (first + last) / 2
	CMPL(number, U8(middle))
	if first == middle {
		JLE(LabelRef(fmt.Sprint("group", first)))
	} else {
		JG(LabelRef(fmt.Sprint("above", middle)))
		goToGroup(number, first, middle)
		Label(fmt.Sprint("above", middle))
	}
	goToGroup(number, middle+1, last)
}

// rows emits the loop that adds the group's products to each row's sums and advances the pointer into A.
func (g group) rows() {
	g.sums = Load(Param("sums"), GP64())
	rows := Load(Param("rows"), GP64())
	for _, n := range []int{g.size() / 16, 1} {
		again, end := fmt.Sprint("by", n), fmt.Sprint("after", n)
		CMPQ(rows, U8(n))
		JL(LabelRef(end))
		Label(again)
		g.add(n)
		SUBQ(U8(n), rows)
		CMPQ(rows, U8(n))
		JGE(LabelRef(again))
		Label(end)
	}
}

// word returns the address of word w of a row's packed group. The layout is integers, scale, bias and, in
// sign-magnitude form, signs.
func (g group) word(row, w int) Mem {
	words := len(g.ints) + 2
	if g.signed() && !g.vnni {
		words += len(g.ints)
	}
	return at(g.a, row*words+w)
}

// add emits code that accumulates the products for several rows. It interleaves the rows' instructions to hide
// latency, because within one row each instruction depends on the previous one.
func (g group) add(rows int) {
	d, n := g.products(rows), len(g.ints)
	each := func(wanted bool, step func(row int, d Op)) {
		for row := 0; wanted && row < rows; row++ {
			step(row, d[row])
		}
	}
	each(g.Zero != 0, func(row int, d Op) { g.with(g.word(row, n+1), VPADDD, VPADDD_BCST, d, d) })
	each(true, func(_ int, d Op) { VCVTDQ2PS(d, d) })
	each(true, func(_ int, d Op) { VMULPS(g.scale, d, d) })
	each(g.Zero == 0, func(row int, d Op) { g.with(g.word(row, n+1), VFMADD231PS, VFMADD231PS_BCST, g.minimum, d) })
	each(true, func(row int, d Op) { VFMADD213PS(at(g.sums, row*stripColumns), g.broadcast(g.word(row, n)), d) })
	each(true, func(row int, d Op) { VMOVUPS(d, at(g.sums, row*stripColumns)) })
	LEAQ(g.word(rows, 0), g.a)
	LEAQ(at(g.sums, rows*stripColumns), g.sums)
}

func (r *decoder) broadcast(m Mem) reg.VecVirtual {
	v := r.vector()
	VBROADCASTSS(m, v)
	return v
}

// This method emits an instruction whose first operand is a 32-bit word from memory, broadcast to all lanes.
func (r *decoder) with(word Mem, narrow, wide func(...Op), b, c Op) {
	if r.wide {
		wide(word, b, c)
	} else {
		narrow(r.broadcast(word), b, c)
	}
}

// products returns the integer dot products of the group with the given number of rows.
func (g group) products(rows int) []reg.VecVirtual {
	d, short := make([]reg.VecVirtual, rows), make([]reg.VecVirtual, rows)
	for i, w := range g.ints {
		for row := range rows {
			if !g.vnni {
				short[row] = join(VPADDW, short[row], g.pair(row, i))
				continue
			}
			if i == 0 {
				d[row] = g.zero()
			}
			VPDPBUSD_BCST(g.word(row, i), w, d[row])
		}
		for row := 0; !g.vnni && (i+1)%min(g.pairs(), len(g.ints)) == 0 && row < rows; row++ {
			d[row], short[row] = join(VPADDD, d[row], g.widened(short[row])), nil
		}
	}
	return d
}

// pair multiplies a row's i-th word by the weights and returns 16-bit sums of adjacent products.
func (g group) pair(row, i int) reg.VecVirtual {
	v := g.broadcast(g.word(row, i))
	if !g.signed() {
		VPMADDUBSW(v, g.ints[i], v)
		return v
	}
	turned := g.vector()
	g.with(g.word(row, len(g.ints)+2+i), VXORPS, VPXORD_BCST, g.ints[i], turned)
	VPMADDUBSW(turned, v, v)
	return v
}

// pairs returns how many pairs of products a 16-bit sum can hold without overflow. It derives the width of the
// quantized integers from the format's bits per weight, which include at most one bit of overhead for scales.
func (r *decoder) pairs() int {
	if r.signed() {
		return 1
	}
	return 128 >> ((8*r.Bytes - 1) / r.Elements)
}

// join adds v to sum, or returns v if sum is nil.
func join(add func(...Op), sum, v reg.VecVirtual) reg.VecVirtual {
	if sum == nil {
		return v
	}
	add(v, sum, sum)
	return sum
}
