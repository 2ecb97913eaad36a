package main

import (
	"math"
	"slices"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

const lanes = 16

// beginPrimitive starts a function, and returns a function that loads one of its arguments.
func beginPrimitive(name string) (argument func(i int) reg.Register) {
	function(name, "func(arguments *[11]int)")
	arguments := parameter("arguments")
	return func(i int) reg.Register {
		r := GP64()
		MOVQ(Mem{Base: arguments, Disp: 8 * i}, r)
		return r
	}
}

// overGroups emits the loop of a primitive, whose operands from dst on have the given element sizes. The body gets the
// address of each operand's next group of lanes.
func overGroups(argument func(int) reg.Register, sizes []int, body func(operands []Mem)) {
	var operands []Mem
	var steps []reg.Register
	for i, size := range sizes {
		operands, steps = append(operands, Mem{Base: argument(1 + 2*i)}), append(steps, argument(2+2*i))
		ANDQ(U32(lanes*size), steps[i]) // The mask of a repeating operand has only lower bits.
	}
	ahead, aheadStep := Mem{Base: argument(aheadArgument)}, argument(aheadArgument+1)
	countDown("group", argument(0), lanes, func() {
		for offset := 0; offset < lanes*slices.Max(sizes); offset += 64 {
			PREFETCHT1(ahead.Offset(offset))
		}
		ADDQ(aheadStep, ahead.Base)
		body(operands)
		for i, o := range operands {
			ADDQ(steps[i], o.Base)
		}
	})
	finish()
}

// primitive emits a function that computes one vector at a time. The widest type decides how many elements that has.
func primitive(name string, sizes []int, compute func(inputs ...Mem) vec) {
	count := 32 / slices.Max(sizes)
	overGroups(beginPrimitive(name), sizes, func(operands []Mem) {
		for first := 0; first < lanes; first += count {
			var at []Mem
			for i, o := range operands {
				at = append(at, o.Offset(first*sizes[i]))
			}
			x := compute(at[1:]...)
			switch count * sizes[0] {
			case 32:
				VMOVUPS(x, at[0])
			case 16:
				VMOVUPS(x.AsX(), at[0])
			default:
				VMOVQ(x.AsX(), at[0])
			}
		}
	})
}

func unary(name string, to, from int, compute func(x Mem) vec) {
	primitive(name, []int{to, from}, func(in ...Mem) vec { return compute(in[0]) })
}

func binary(name string, size int, compute func(x, y vec) vec) {
	primitive(name, []int{size, size, size}, func(in ...Mem) vec { return compute(load(in[0]), load(in[1])) })
}

func simple(name string, size int, emit instruction) {
	primitive(name, []int{size, size, size}, func(in ...Mem) vec { return result(emit, in[1], load(in[0])) })
}

// lowWords returns the low word of each quadword.
func lowWords(x vec) vec { return half(VSHUFPS, Imm(0b10_00_10_00), upperHalf(x), x.AsX()) }

// comparison emits a function that turns a mask into 1 or 0, or into 0 or 1 if it is negated.
func (g generator) comparison(name string, size int, isNegated bool, mask func(x, y vec) vec) {
	keep := and
	if isNegated {
		keep = andNot
	}
	primitive(name, []int{4, size, size}, func(in ...Mem) vec {
		ones := result(keep, g.word(1), mask(load(in[0]), load(in[1])))
		if size == 8 {
			return lowWords(ones)
		}
		return ones
	})
}

func (g generator) floatPrimitives(p precision) {
	simple("add"+p.name, p.size, p.add)
	simple("sub"+p.name, p.size, p.sub)
	simple("mul"+p.name, p.size, p.mul)
	simple("div"+p.name, p.size, p.div)
	for i, extreme := range []instruction{p.min, p.max} {
		binary([]string{"min", "max"}[i]+p.name, p.size, func(x, y vec) vec {
			// The instruction returns x if they are equal or if either is NaN. A word of ones is a NaN too.
			return result(or, result(p.compare, Imm(unordered), y, y), result(extreme, x, y))
		})
	}
	for i, predicate := range []uint64{equal, notEqual, less, lessOrEqual} {
		g.comparison([]string{"eq", "ne", "lt", "le"}[i]+p.name, p.size, false, func(x, y vec) vec {
			return result(p.compare, Imm(predicate), y, x)
		})
	}
	unary("canonical"+p.name, p.size, p.size, func(x Mem) vec { return p.canonical(load(x)) })
}

func (g generator) integerPrimitives() {
	for _, t := range []struct {
		name                               string
		size                               int
		add, sub, shl, shr, equal, greater instruction
	}{
		{"I32", 4, VPADDD, VPSUBD, VPSLLVD, VPSRLVD, VPCMPEQD, VPCMPGTD},
		{"I64", 8, VPADDQ, VPSUBQ, VPSLLVQ, VPSRLVQ, VPCMPEQQ, VPCMPGTQ},
	} {
		for i, emit := range []instruction{t.add, t.sub, and, or, xor, t.shl, t.shr} {
			simple([]string{"add", "sub", "and", "or", "xor", "shl", "shr"}[i]+t.name, t.size, emit)
		}
		isEqual := func(x, y vec) vec { return result(t.equal, y, x) }
		isGreater := func(x, y vec) vec { return result(t.greater, y, x) }
		g.comparison("eq"+t.name, t.size, false, isEqual)
		g.comparison("ne"+t.name, t.size, true, isEqual)
		g.comparison("lt"+t.name, t.size, false, func(x, y vec) vec { return isGreater(y, x) })
		g.comparison("le"+t.name, t.size, true, isGreater)
	}
	simple("mulI32", 4, VPMULLD)
	simple("minI32", 4, VPMINSD)
	simple("maxI32", 4, VPMAXSD)
	simple("sarI32", 4, VPSRAVD)
	binary("mulI64", 8, func(x, y vec) vec {
		high := func(x vec) vec { return result(VPSRLQ, Imm(32), x) }
		cross := result(VPADDQ, result(VPMULUDQ, high(x), y), result(VPMULUDQ, high(y), x))
		return result(VPADDQ, result(VPSLLQ, Imm(32), cross), result(VPMULUDQ, x, y))
	})
	binary("minI64", 8, func(x, y vec) vec { return result(blend64, result(VPCMPGTQ, y, x), y, x) })
	binary("maxI64", 8, func(x, y vec) vec { return result(blend64, result(VPCMPGTQ, y, x), x, y) })
	binary("sarI64", 8, func(x, count vec) vec {
		signs := result(VPCMPGTQ, x, load(g.quadword(0)))
		return result(xor, signs, result(VPSRLVQ, count, result(xor, signs, x)))
	})
	primitive("select32", []int{4, 4, 4, 4}, func(in ...Mem) vec {
		return result(blend32, result(VPCMPEQD, g.word(0), load(in[0])), in[2], load(in[1]))
	})
	primitive("select64", []int{8, 4, 8, 8}, func(in ...Mem) vec {
		return result(blend64, result(VPCMPEQQ, g.word(0), result(VPMOVZXDQ, in[0])), in[2], load(in[1]))
	})
}

func (g generator) conversions() {
	direct := func(emit instruction) func(Mem) vec { return func(x Mem) vec { return result(emit, x) } }
	unary("fromU8", 4, 1, direct(VPMOVZXBD))
	unary("fromI32toI64", 8, 4, direct(VPMOVSXDQ))
	unary("fromI32toF32", 4, 4, direct(VCVTDQ2PS))
	unary("fromI32toF64", 8, 4, direct(VCVTDQ2PD))
	unary("fromF32toF64", 8, 4, direct(VCVTPS2PD))
	unary("fromF64toF32", 4, 8, func(x Mem) vec { return half(VCVTPD2PSY, x) })
	unary("fromI64toI32", 4, 8, func(x Mem) vec { return lowWords(load(x)) })
	unary("toU8", 1, 4, func(x Mem) vec {
		low := result(and, x, load(g.word(0xff)))
		pairs := half(VPACKUSDW, upperHalf(low), low.AsX())
		return half(VPACKUSWB, pairs, pairs)
	})
	unary("fromF32toI32", 4, 4, func(at Mem) vec {
		x := load(at)
		x = result(and, x, result(VCMPPS, Imm(equal), x, x))
		isAbove := result(VCMPPS, Imm(lessOrEqual), x, load(g.word(math.Float32bits(1<<31))))
		return result(xor, isAbove, result(VCVTTPS2DQ, x)) // The instruction gives the least integer on both sides.
	})
	unary("fromF64toI32", 4, 8, func(at Mem) vec {
		x := load(at)
		x = result(and, x, result(VCMPPD, Imm(equal), x, x))
		return half(VCVTTPD2DQY, result(VMINPD, g.double(math.MaxInt32), x))
	})
	// Each half of the integer becomes the fraction of a large power of two, so that only their sum rounds.
	unary("fromI64toF64", 8, 8, func(at Mem) vec {
		x := load(at)
		low := result(or, g.double(0x1p52), result(and, g.quadword(math.MaxUint32), x))
		high := result(xor, g.double(0x1p84+0x1p63), result(VPSRLQ, Imm(32), x))
		return result(VADDPD, low, result(VSUBPD, g.double(0x1p84+0x1p63+0x1p52), high))
	})
}

func (g generator) doublePrimitives() {
	unary("negF64", 8, 8, func(x Mem) vec { return result(xor, g.quadword(1<<63), load(x)) })
	unary("absF64", 8, 8, func(x Mem) vec { return result(and, g.quadword(1<<63-1), load(x)) })
	unary("sqrtF64", 8, 8, func(x Mem) vec { return result(VSQRTPD, x) })
	for mode, name := range []string{"roundF64", "floorF64", "ceilF64"} {
		unary(name, 8, 8, func(x Mem) vec {
			rounded := YMM()
			VROUNDPD(Imm(uint64(mode)), x, rounded)
			return rounded
		})
	}
	primitive("fmaF64", []int{8, 8, 8, 8}, func(in ...Mem) vec {
		sum := load(in[2])
		VFMADD231PD(in[1], load(in[0]), sum)
		return sum
	})
	polynomial()
	chain()
}

// loadGroup returns a group of lanes of F64.
func loadGroup(at Mem) (group []vec) {
	for i := range lanes / 4 {
		group = append(group, load(at.Offset(32*i)))
	}
	return group
}

func storeGroup(group []vec, at Mem) {
	for i, v := range group {
		VMOVUPS(v, at.Offset(32*i))
	}
}

// These are the positions of b, its mask, c and the prefetch among the arguments.
const listArgument, countArgument, weightsArgument, aheadArgument = 5, 6, 7, 9

func polynomial() {
	argument := beginPrimitive("polynomialF64")
	overGroups(argument, []int{8, 8}, func(operands []Mem) {
		x, coefficient, left := loadGroup(operands[1]), argument(listArgument), argument(countArgument)
		var sums []vec
		for range x {
			sums = append(sums, result(VBROADCASTSD, Mem{Base: coefficient}))
		}
		DECQ(left)
		countDown("degree", left, 1, func() {
			ADDQ(Imm(8), coefficient)
			c := result(VBROADCASTSD, Mem{Base: coefficient})
			for i, sum := range sums {
				VFMADD213PD(c, x[i], sum)
			}
		})
		storeGroup(sums, operands[0])
	})
}

func chain() {
	argument := beginPrimitive("chainF64")
	overGroups(argument, []int{8, 8}, func(operands []Mem) {
		sums, offsets, weights := loadGroup(operands[0]), argument(listArgument), argument(weightsArgument)
		countDown("term", argument(countArgument), 1, func() {
			offset, weight := GP64(), result(VBROADCASTSD, Mem{Base: weights})
			MOVQ(Mem{Base: offsets}, offset)
			for i, sum := range sums {
				VFMADD231PD(operands[1].Idx(offset, 8).Offset(32*i), weight, sum)
			}
			ADDQ(Imm(8), offsets)
			ADDQ(Imm(8), weights)
		})
		storeGroup(sums, operands[0])
	})
}

// multiplyTile emits the microkernel of the matmul. Its constants must match gemm.go.
func (g generator) multiplyTile() {
	const rows, vectors, packedLead, unroll = 6, 2, 264, 4
	function("multiplyTileF64", "func(k int, a, b, dst *float64, lead int, adds bool)")
	k, a, b, dst, lead := parameter("k"), parameter("a"), parameter("b"), parameter("dst"), parameter("lead")
	SHLQ(Imm(3), lead)
	var sums [rows][vectors]vec
	next := copyOf(dst)
	for i := range sums {
		PREFETCHT0(Mem{Base: next})
		PREFETCHT0(Mem{Base: next, Disp: 32*vectors - 1})
		ADDQ(lead, next)
		for j := range sums[i] {
			sums[i][j] = YMM()
			VXORPS(sums[i][j], sums[i][j], sums[i][j])
		}
	}
	steps := func(n int) {
		for step := range n {
			y := [vectors]vec{load(Mem{Base: b, Disp: 64 * step}), load(Mem{Base: b, Disp: 64*step + 32})}
			for i := range sums {
				x := result(VBROADCASTSD, Mem{Base: a, Disp: 8 * (i*packedLead + step)})
				VFMADD231PD(y[0], x, sums[i][0])
				VFMADD231PD(y[1], x, sums[i][1])
			}
		}
		ADDQ(U32(8*n), a)
		ADDQ(U32(64*n), b)
	}
	SUBQ(Imm(unroll-1), k)
	JLE(LabelRef("rest"))
	countDown("many", k, unroll, func() { steps(unroll) })
	Label("rest")
	ADDQ(Imm(unroll-1), k)
	JZ(LabelRef("store"))
	countDown("one", k, 1, func() { steps(1) })
	Label("store")
	store := func(earlier func(at Mem) Mem) {
		next := copyOf(dst)
		for i := range sums {
			for j, sum := range sums[i] {
				at := Mem{Base: next, Disp: 32 * j}
				VMOVUPS(g.doubles().canonical(result(VADDPD, earlier(at), sum)), at)
			}
			ADDQ(lead, next)
		}
		finish()
	}
	adds := Load(Param("adds"), GP8())
	TESTB(adds, adds)
	JZ(LabelRef("first"))
	store(func(at Mem) Mem { return at })
	Label("first")
	store(func(Mem) Mem { return g.quadword(0) })
}
