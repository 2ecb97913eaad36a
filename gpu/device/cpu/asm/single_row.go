package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"

	"idlemesh/gpu/kernel"
)

// This file emits the loop of a strip kernel for a single row, which is what decoding one token runs. No other row
// shares the cost of unpacking the weights, so the loop is limited by memory or, with AVX2, by that unpacking.

const lowNibbles = 0x0f0f0f0f

// streamAhead is the distance in bytes at which each SIMD lane prefetches its weights. What 16 lanes have prefetched
// fits in half of an L1 cache.
const streamAhead = 1024

// forSingleRow emits the loop for one row. With AVX2, the loop would wait for its own loads, of which a CPU does two in
// a cycle. It therefore keeps the commonest constants in registers.
func (c *columnDecoder) forSingleRow(k, a reg.Register, sum reg.VecVirtual) {
	if c.isPlainAVX2() {
		c.pinned = map[int]reg.VecVirtual{}
		for _, word := range c.commonestConstants() {
			c.pinned[word] = result(VMOVUPS, c.table(all(word)))
		}
	}
	c.forBlocks("single", k, func() { c.singleRowBlock(a, sum) })
	c.pinned = nil
}

func (r *decoder) isPlainAVX2() bool { return !r.wide && !r.vnni }

func (c *columnDecoder) commonestConstants() []int {
	words := []int{pairOfOnes}
	for _, f := range fieldsOf[c.t] {
		words = append(words, f.mask())
	}
	if len(words) == 1 && c.t != kernel.Q80 {
		words = append(words, lowNibbles)
	}
	return words
}

// singleRowBlock is like block for one row. The code has no branches.
func (c *columnDecoder) singleRowBlock(a reg.Register, sum reg.VecVirtual) {
	groups := c.Elements / c.Group
	g := group{decoder: c.decoder, ints: make([]reg.VecVirtual, c.Group/4), a: a}
	prefetch := c.prefetcher()
	if c.t == kernel.Q4K && c.isPlainAVX2() {
		for i := 0; i < groups; i += 2 {
			low, high := c.nibbleProducts(g, i, prefetch)
			c.addScaled(g, i, low, sum)
			c.addScaled(g, i+1, high, sum)
		}
	} else {
		for i := range groups {
			c.addScaled(g, i, c.groupProducts(g, i, prefetch), sum)
		}
	}
	LEAQ(g.word(groups, 0), a)
}

// prefetcher returns a function that emits the prefetches which are due before n more weights of each column are
// multiplied, so that they are spread evenly over a block. Near the end of a column they reach into the next one, which
// the caller gives to the same lane.
func (c *columnDecoder) prefetcher() func(n int) {
	lanes := c.size() / 4
	lines := (c.Bytes + 63) / 64 * lanes
	var line, weights int
	return func(n int) {
		weights += n
		for ; line < weights*lines/c.Elements; line++ {
			PREFETCHT0(c.at(line%lanes, streamAhead+line/lanes*64))
		}
	}
}

// groupProducts emits the integer dot products of quantization group i, one column in each lane.
func (c *columnDecoder) groupProducts(g group, i int, prefetch func(n int)) reg.VecVirtual {
	var sums productSums
	for w := range g.ints {
		prefetch(4)
		g.ints[w] = c.vector()
		c.integers(i*c.Group+4*w, g.ints[w])
		g.multiply(&sums, i, w)
		g.widenIfFull(&sums, w)
	}
	return sums.long
}

// nibbleProducts is like groupProducts for Q4_K with AVX2. It covers groups i and i+1, which are the low and the high
// nibbles of the same 32 bytes. It multiplies the weights in their stored order and transposes the sums instead, which
// takes fewer shuffles and a quarter of the loads of activations.
func (c *columnDecoder) nibbleProducts(g group, i int, prefetch func(n int)) (low, high reg.VecVirtual) {
	offset, _ := fieldsOf[c.t][0].place(i)
	var activations [2][2]reg.VecVirtual // by nibble, then by half of the group
	for nibble := range activations {
		for half := range activations[nibble] {
			activations[nibble][half] = YMM()
			VBROADCASTI128(g.word(i+nibble, 4*half), activations[nibble][half])
		}
	}
	// The 16-bit sums cannot overflow, because each ends up with 16 products of at most 15 × 127.
	products := func(column int) (sums [2]reg.VecVirtual) {
		for half := range 2 {
			prefetch(8)
			weights, _ := c.gather(column, offset+16*half, 16)
			for nibble := range sums {
				v := c.extract(weights, 4*nibble, lowNibbles, YMM())
				VPMADDUBSW(activations[nibble][half], v, v)
				sums[nibble] = join(VPADDW, sums[nibble], v)
			}
		}
		return sums
	}
	first := addInterleaved(VPUNPCKLDQ, VPUNPCKHDQ, products(0), products(1))
	second := addInterleaved(VPUNPCKLDQ, VPUNPCKHDQ, products(2), products(3))
	sums := addInterleaved(VPUNPCKLQDQ, VPUNPCKHQDQ, first, second)
	return c.widened(sums[0]), c.widened(sums[1])
}

// addInterleaved emits one step of a transposition that also adds. Each result interleaves the 16-bit sums of the
// columns in x with those of the columns in y, and has half as many sums for each column.
func addInterleaved(unpackLow, unpackHigh func(...Op), x, y [2]reg.VecVirtual) (sums [2]reg.VecVirtual) {
	for i := range sums {
		sums[i] = join(VPADDW, result(unpackLow, y[i], x[i]), result(unpackHigh, y[i], x[i]))
	}
	return sums
}

// addScaled emits code that dequantizes the dot products d of quantization group i, and adds them to sum.
func (c *columnDecoder) addScaled(g group, i int, d, sum reg.VecVirtual) {
	scale, minimum := c.scales(i)
	bias := g.word(i, len(g.ints)+1)
	if c.Zero != 0 {
		c.with(bias, VPADDD, VPADDD_BCST, d, d)
	}
	VCVTDQ2PS(d, d)
	VMULPS(scale, d, d)
	if c.Zero == 0 {
		c.with(bias, VFMADD231PS, VFMADD231PS_BCST, minimum, d)
	}
	c.with(g.word(i, len(g.ints)), VFMADD231PS, VFMADD231PS_BCST, d, sum)
}
