package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// stripColumns is the row stride of the quantized matmul kernel's output buffer, and stripScratch is the size of its
// scratch buffer. Both count 32-bit words and must match the constants in package cpu.
const stripColumns, stripScratch = 32, 1024

// strip emits a matmul kernel that multiplies any number of activation rows by quantized weights, reading the weights
// in their stored format. It decodes 16 or 32 weights per matrix column into registers and multiplies them by every
// row before it decodes more. The results are bit-identical to those of the tile kernel, which needs the weights
// unpacked first.
func (r *decoder) strip() {
	function(r.name("strip", r.Name),
		"func(rows, k int, a *uint32, b *byte, stride, ahead int, sums, scratch *float32)")
	c := columnDecoder{decoder: r, stride: Load(Param("stride"), GP64()), thrice: GP64()}
	c.scratch, c.fours = Mem{Base: Load(Param("scratch"), GP64())}, []reg.Register{Load(Param("b"), GP64())}
	LEAQ(Mem{Base: c.stride, Index: c.stride, Scale: 2}, c.thrice)
	for i := 1; i < r.size()/16; i++ {
		c.fours = append(c.fours, GP64())
		LEAQ(Mem{Base: c.fours[i-1], Index: c.stride, Scale: 4}, c.fours[i])
	}
	k, a, ahead := Load(Param("k"), GP64()), Load(Param("a"), GP64()), Load(Param("ahead"), GP64())
	JMP(LabelRef("constants"))
	Label("start")
	CMPQ(Load(Param("rows"), GP64()), U8(1))
	JNE(LabelRef("batch"))
	sum := r.zero()
	c.forSingleRow(k, a, sum)
	VMOVUPS(sum, at(Load(Param("sums"), GP64()), 0))
	finish()
	Label("batch")
	ADDQ(c.fours[0], ahead)
	c.forBlocks("block", k, func() { c.block(a, ahead) })
	finish()
	r.constants("start")
}

// forBlocks emits a loop over k weights of each column. The body decodes one block, and has the whole scratch buffer.
func (c *columnDecoder) forBlocks(label string, k reg.Register, body func()) {
	c.transposed, c.halves, c.sixBits = map[int]Mem{}, map[int]Mem{}, map[int]Mem{}
	c.scratch.Disp = 0
	Label(label)
	body()
	for _, b := range c.fours {
		ADDQ(U32(c.Bytes), b)
	}
	SUBQ(U32(c.Elements), k)
	JNZ(LabelRef(label))
}

// A group holds the registers for one decoded quantization group: 16 or 32 weights that share a scale. Each SIMD lane
// holds the weights of a different matrix column.
type group struct {
	*decoder
	ints           []reg.VecVirtual
	scale, minimum reg.VecVirtual
	a, sums        reg.Register
}

// block emits code that multiplies one block of quantized weights per matrix column by all activation rows. It
// decodes one quantization group (16 or 32 weights with one scale) at a time, then jumps to a shared loop over the
// rows. A separate copy of that loop for each group would overflow the CPU's micro-op cache.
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
		VMOVUPS(scale, g.scale)
		if minimum != nil {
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

// goToGroup emits a jump to the label "group<N>", which decodes quantization group N of a weight block. N is the
// run-time value of register number and lies in [first, last]. The emitted code finds the label by binary search.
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

// rows emits a loop over all rows of the activation matrix. For each row, it multiplies the decoded weights in g by
// the matching activations and adds the products to that row's output sums.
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

// word returns the address of 32-bit word w of the activations that the given row contributes to the current
// quantization group. They are stored as int8 values (four per word), a scale word and a bias word. For 8-bit weights
// without VNNI, the values are magnitudes, and their signs follow the bias.
func (g group) word(row, w int) Mem {
	words := len(g.ints) + 2
	if g.signed() && !g.vnni {
		words += len(g.ints)
	}
	return at(g.a, row*words+w)
}

// add emits code that multiplies the decoded weights in g by the given number of activation rows and adds the results
// to the output sums. Within one row each instruction depends on the previous one, so the rows' instructions are
// interleaved to hide latency.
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

// with emits an instruction whose first operand is a 32-bit word from memory, copied to all SIMD lanes. AVX-512 uses
// the instruction wide, which broadcasts by itself. AVX2 uses a separate broadcast followed by the instruction
// narrow.
func (r *decoder) with(word Mem, narrow, wide func(...Op), b, c Op) {
	if r.wide {
		wide(word, b, c)
	} else {
		narrow(r.broadcast(word), b, c)
	}
}

// products emits the integer dot products of the decoded weights in g with the given number of activation rows. It
// returns one register per row, with one int32 sum per weight column.
func (g group) products(rows int) []reg.VecVirtual {
	sums := make([]productSums, rows)
	for i := range g.ints {
		for row := range rows {
			g.multiply(&sums[row], row, i)
		}
		for row := range rows {
			g.widenIfFull(&sums[row], i)
		}
	}
	d := make([]reg.VecVirtual, rows)
	for row := range d {
		d[row] = sums[row].long
	}
	return d
}

// productSums holds the registers in which the products of one row gather, in 32 and in 16 bits. Nil stands for zero.
type productSums struct{ long, short reg.VecVirtual }

// multiply emits code that adds the products of word i of the given row to sums.
func (g group) multiply(sums *productSums, row, i int) {
	if !g.vnni {
		sums.short = join(VPADDW, sums.short, g.pair(row, i))
		return
	}
	if sums.long == nil {
		sums.long = g.zero()
	}
	g.with(g.word(row, i), VPDPBUSD, VPDPBUSD_BCST, g.ints[i], sums.long)
}

// widenIfFull emits code that moves the 16-bit sums to the long ones, if word i is the last that they have room for.
func (g group) widenIfFull(sums *productSums, i int) {
	if !g.vnni && (i+1)%min(g.pairs(), len(g.ints)) == 0 {
		sums.long = join(VPADDD, sums.long, g.widened(sums.short))
		sums.short = nil
	}
}

// pair emits code that multiplies four int8 activations (word i of the given row) by the four matching weights of
// each matrix column. Adjacent products are added, so the result has two 16-bit sums per column.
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

// pairs returns how many results of VPMADDUBSW (each the sum of two weight×activation products) can be added in 16
// bits without overflow. This depends on the bit width of a quantized weight. The width is derived from the format's
// storage per weight, of which scales take at most one bit.
func (r *decoder) pairs() int {
	if r.signed() {
		return 1
	}
	return 128 >> ((8*r.Bytes - 1) / r.Elements)
}

// join emits the instruction add to accumulate register v into register sum, and returns sum. If sum is nil, it emits
// nothing and returns v as the first term.
func join(add func(...Op), sum, v reg.VecVirtual) reg.VecVirtual {
	if sum == nil {
		return v
	}
	add(v, sum, sum)
	return sum
}
