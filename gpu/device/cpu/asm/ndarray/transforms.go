package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// An element of a tile has a cache line for each part, which is two vectors.
const line, elementSize = 64, 128

type complexVec struct{ re, im vec }

func loadComplex(at Mem) complexVec { return complexVec{load(at), load(at.Offset(line))} }

func (x complexVec) store(at Mem) {
	VMOVUPS(x.re, at)
	VMOVUPS(x.im, at.Offset(line))
}

// sumAndDifference returns x + y and x - y.
func (p precision) sumAndDifference(x, y complexVec) (sum, difference complexVec) {
	sum.re, difference.re = result(p.add, y.re, x.re), result(p.sub, y.re, x.re)
	sum.im, difference.im = result(p.add, y.im, x.im), result(p.sub, y.im, x.im)
	return sum, difference
}

// withImaginary returns x + i·y and x - i·y.
func (p precision) withImaginary(x, y complexVec) (sum, difference complexVec) {
	sum.re, difference.re = result(p.sub, y.im, x.re), result(p.add, y.im, x.re)
	sum.im, difference.im = result(p.add, y.re, x.im), result(p.sub, y.re, x.im)
	return sum, difference
}

func (p precision) times(x, y complexVec) complexVec {
	product := complexVec{result(p.mul, y.im, x.im), result(p.mul, y.re, x.im)}
	p.fms231(y.re, x.re, product.re)
	p.fma231(y.im, x.re, product.im)
	return product
}

func (p precision) repeat(at Mem) vec {
	v := YMM()
	p.broadcast(at, v)
	return v
}

func (g generator) transforms(p precision) {
	for radix := 2; radix <= 5; radix++ {
		p.pass(radix)
	}
	function("rotate"+p.name, "func(n int, tile, roots *byte)")
	tile, roots := parameter("tile"), parameter("roots")
	countDown("element", parameter("n"), 1, func() {
		for offset := 0; offset < line; offset += 32 {
			at := Mem{Base: tile, Disp: offset}
			p.times(loadComplex(at), loadComplex(Mem{Base: roots, Disp: offset})).store(at)
		}
		ADDQ(U32(elementSize), tile)
		ADDQ(U32(elementSize), roots)
	})
	finish()
	p.transpose()
	p.movePairs()
	p.untangle()
}

// A stride addresses up to five rows that are equally far apart.
type stride struct{ once, thrice reg.Register }

func newStride(bytes reg.Register) stride {
	s := stride{bytes, GP64()}
	LEAQ(Mem{Base: bytes, Index: bytes, Scale: 2}, s.thrice)
	return s
}

func (s stride) row(first Mem, i int) Mem {
	switch i {
	case 0:
		return first
	case 3:
		return first.Idx(s.thrice, 1)
	}
	return first.Idx(s.once, uint8(i))
}

func (p precision) pass(radix int) {
	function(fmt.Sprint("pass", radix, p.name), "func(m, s int, x, y, roots *byte)")
	m, s, x, y, roots := parameter("m"), parameter("s"), parameter("x"), parameter("y"), parameter("roots")
	run := copyOf(s)
	SHLQ(Imm(7), run) // An element has 128 bytes.
	part := copyOf(run)
	IMULQ(m, part)
	in, out, twiddles := newStride(part), newStride(run), GP64()
	LEAQ(Mem{Base: roots, Disp: 2 * radix * p.size}, twiddles)
	countDown("twiddle", m, 1, func() {
		countDown("element", copyOf(s), 1, func() {
			for offset := 0; offset < line; offset += 32 {
				get := func(k int) complexVec { return loadComplex(in.row(Mem{Base: x, Disp: offset}, k)) }
				p.butterfly(radix, Mem{Base: roots}, get, func(j int, v complexVec) {
					at := Mem{Base: twiddles, Disp: 2 * (j - 1) * p.size}
					if j > 0 {
						v = p.times(v, complexVec{p.repeat(at), p.repeat(at.Offset(p.size))})
					}
					v.store(out.row(Mem{Base: y, Disp: offset}, j))
				})
			}
			ADDQ(U32(elementSize), x)
			ADDQ(U32(elementSize), y)
		})
		LEAQ(out.row(Mem{Base: y}, radix-1), y)
		ADDQ(Imm(uint64(2*(radix-1)*p.size)), twiddles)
	})
	finish()
}

// butterfly follows the function of that name in fft.go. It loads x(0) for each use, which saves registers.
func (p precision) butterfly(radix int, roots Mem, get func(k int) complexVec, put func(j int, v complexVec)) {
	both := func(j, k int) func(x, y complexVec) {
		return func(x, y complexVec) {
			put(j, x)
			put(k, y)
		}
	}
	if radix == 2 {
		both(0, 1)(p.sumAndDifference(get(0), get(1)))
		return
	}
	var t, u [3]complexVec
	for k := 1; 2*k < radix; k++ {
		t[k], u[k] = p.sumAndDifference(get(k), get(radix-k))
	}
	if radix == 4 {
		sum, difference := p.sumAndDifference(get(0), get(2))
		both(0, 2)(p.sumAndDifference(sum, t[1]))
		both(3, 1)(p.withImaginary(difference, u[1]))
		return
	}
	total := get(0)
	for k := 1; 2*k < radix; k++ {
		total = complexVec{result(p.add, t[k].re, total.re), result(p.add, t[k].im, total.im)}
	}
	put(0, total)
	for j := 1; 2*j < radix; j++ {
		a, b := get(0), complexVec{}
		for k := 1; 2*k < radix; k++ {
			at := roots.Offset(2 * j * k * p.size)
			cos := p.repeat(at)
			p.fma231(cos, t[k].re, a.re)
			p.fma231(cos, t[k].im, a.im)
			sin := p.repeat(at.Offset(p.size))
			if k == 1 {
				b = complexVec{result(p.mul, sin, u[k].re), result(p.mul, sin, u[k].im)}
			} else {
				p.fma231(sin, u[k].re, b.re)
				p.fma231(sin, u[k].im, b.im)
			}
		}
		both(j, radix-j)(p.withImaginary(a, b))
	}
}

// transpose loads 16 bytes of each of two rows into one vector, so that no shuffle crosses its halves.
func (p precision) transpose() {
	function("transpose"+p.name, "func(groups int, to *byte, toLead, toStep int, from *byte, fromLead, fromStep int)")
	to, from, side := parameter("to"), parameter("from"), 16/p.size
	out, in, upper := newStride(parameter("toLead")), newStride(parameter("fromLead")), GP64()
	toStep, fromStep := parameter("toStep"), parameter("fromStep")
	countDown("group", parameter("groups"), 1, func() {
		LEAQ(in.row(Mem{Base: from}, side), upper)
		var v []vec
		for i := range side {
			rows := YMM()
			VMOVUPS(in.row(Mem{Base: from}, i), rows.AsX())
			VINSERTF128(Imm(1), in.row(Mem{Base: upper}, i), rows, rows)
			v = append(v, rows)
		}
		if side == 4 {
			v = []vec{
				result(VUNPCKLPS, v[1], v[0]), result(VUNPCKLPS, v[3], v[2]),
				result(VUNPCKHPS, v[1], v[0]), result(VUNPCKHPS, v[3], v[2]),
			}
		}
		for i := 0; i < side; i += 2 {
			VMOVUPS(result(VUNPCKLPD, v[i+1], v[i]), out.row(Mem{Base: to}, i))
			VMOVUPS(result(VUNPCKHPD, v[i+1], v[i]), out.row(Mem{Base: to}, i+1))
		}
		ADDQ(toStep, to)
		ADDQ(fromStep, from)
	})
	finish()
}

// movePairs emits split and merge.
func (p precision) movePairs() {
	exchangeMiddle := func(x vec) vec { return result(VPERMPD, Imm(0b11_01_10_00), x) }
	low, high := VUNPCKLPD, VUNPCKHPD
	even, odd := instruction(low), instruction(high)
	if p.size == 4 {
		low, high = VUNPCKLPS, VUNPCKHPS
		even = func(o ...Op) { VSHUFPS(Imm(0b10_00_10_00), o[0], o[1], o[2]) }
		odd = func(o ...Op) { VSHUFPS(Imm(0b11_01_11_01), o[0], o[1], o[2]) }
	}
	emit := func(name string, move func(inTile, inPairs Mem)) {
		function(name+p.name, "func(n int, tile, pairs *byte, step int)")
		tile, pairs, step := parameter("tile"), parameter("pairs"), parameter("step")
		countDown("element", parameter("n"), 1, func() {
			for offset := 0; offset < line; offset += 32 {
				move(Mem{Base: tile, Disp: offset}, Mem{Base: pairs, Disp: 2 * offset})
			}
			ADDQ(U32(elementSize), tile)
			ADDQ(step, pairs)
		})
		finish()
	}
	emit("split", func(inTile, inPairs Mem) {
		x, y := load(inPairs), load(inPairs.Offset(32))
		complexVec{exchangeMiddle(result(even, y, x)), exchangeMiddle(result(odd, y, x))}.store(inTile)
	})
	emit("merge", func(inTile, inPairs Mem) {
		z := loadComplex(inTile)
		re, im := exchangeMiddle(z.re), exchangeMiddle(z.im)
		VMOVUPS(result(low, im, re), inPairs)
		VMOVUPS(result(high, im, re), inPairs.Offset(32))
	})
}

// untangle follows computeOne in untangle.go. It reads its arguments in the order of their fields.
func (p precision) untangle() {
	function("untangle"+p.name, "func(arguments *[15]int)")
	next := Mem{Base: parameter("arguments"), Disp: -8}
	word := func() reg.Register {
		r := GP64()
		next = next.Offset(8)
		MOVQ(next, r)
		return r
	}
	type stream struct {
		re, im, step reg.Register
		order        vec
	}
	vectors, re, im := word(), word(), word()
	var inputs [2]stream
	for i := range inputs {
		inputs[i] = stream{word(), word(), word(), load(Mem{Base: word()})}
	}
	roots, factor := stream{word(), word(), word(), nil}, load(Mem{Base: word()})
	read := func(s stream) complexVec {
		z := complexVec{load(Mem{Base: s.re}), load(Mem{Base: s.im})}
		ADDQ(s.step, s.re)
		ADDQ(s.step, s.im)
		if s.order == nil {
			return z
		}
		return complexVec{result(VPERMPS, z.re, s.order), result(VPERMPS, z.im, s.order)}
	}
	countDown("vector", vectors, 1, func() {
		sum, difference := p.sumAndDifference(read(inputs[0]), read(inputs[1]))
		t := p.times(complexVec{difference.re, sum.im}, read(roots))
		VMOVUPS(p.canonical(result(p.mul, factor, result(p.add, t.im, sum.re))), Mem{Base: re})
		VMOVUPS(p.canonical(result(p.mul, factor, result(p.sub, t.re, difference.im))), Mem{Base: im})
		ADDQ(Imm(32), re)
		ADDQ(Imm(32), im)
	})
	finish()
}

// copyLines also asks for the lines after those that it copies, because the next tile needs them.
func copyLines() {
	function("copyLinesAVX", "func(n int, to *byte, toStep int, from *byte, fromStep int)")
	to, from := Mem{Base: parameter("to")}, Mem{Base: parameter("from")}
	toStep, fromStep := parameter("toStep"), parameter("fromStep")
	countDown("line", parameter("n"), 1, func() {
		PREFETCHT1(from.Offset(line))
		PREFETCHT1(to.Offset(line))
		VMOVUPS(load(from), to)
		VMOVUPS(load(from.Offset(32)), to.Offset(32))
		ADDQ(toStep, to.Base)
		ADDQ(fromStep, from.Base)
	})
	finish()
}
