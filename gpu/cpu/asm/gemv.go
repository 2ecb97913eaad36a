package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// strides holds 1, 3, 5 and 7 times the row stride, so that one base pointer can address eight rows.
type strides [4]reg.Register

func loadStrides() strides {
	s := strides{Load(Param("stride"), GP64()), GP64(), GP64(), GP64()}
	SHLQ(Imm(2), s[0])
	LEAQ(Mem{Base: s[0], Index: s[0], Scale: 2}, s[1])
	LEAQ(Mem{Base: s[0], Index: s[0], Scale: 4}, s[2])
	LEAQ(Mem{Base: s[2], Index: s[0], Scale: 2}, s[3])
	return s
}

// row returns the address of element n in the i-th row after base.
func (s strides) row(base reg.Register, i, n int) Mem {
	m := at(base, n)
	if i > 0 {
		m.Index, m.Scale = s[0], uint8(i)
		for odd := 3; odd < 8; odd += 2 {
			if i%odd == 0 {
				m.Index, m.Scale = s[odd/2], uint8(i/odd)
			}
		}
	}
	return m
}

// A transposer emits code that loads four consecutive elements from each of eight rows and transposes them into four
// registers. It reuses the same registers for every load. Allocating new ones would exhaust avo's register allocator,
// which treats a register that is written in two halves as live for the whole function.
type transposer struct {
	strides
	in, out [4]reg.VecVirtual
	pair    [2]reg.VecVirtual
}

func newTransposer(s strides) transposer {
	t := transposer{strides: s, pair: [2]reg.VecVirtual{YMM(), YMM()}}
	for i := range t.in {
		t.in[i], t.out[i] = YMM(), YMM()
	}
	return t
}

// columns returns elements n to n+3 of the eight rows at base, one register per element index. If mask is not nil,
// masked-out elements are zero.
func (t transposer) columns(base reg.Register, n int, mask reg.VecVirtual) [4]reg.VecVirtual {
	in, out, even, odd := t.in, t.out, t.pair[0], t.pair[1]
	for i := range in {
		lo, hi := t.row(base, i, n), t.row(base, i+4, n)
		if mask == nil {
			VMOVUPS(lo, in[i].AsX())
			VINSERTF128(Imm(1), hi, in[i], in[i])
			continue
		}
		VMASKMOVPS(lo, mask.AsX(), in[i].AsX())
		VMASKMOVPS(hi, mask.AsX(), even.AsX())
		VINSERTF128(Imm(1), even.AsX(), in[i], in[i])
	}
	for i := range 2 {
		if i == 0 {
			VUNPCKLPS(in[1], in[0], even)
			VUNPCKLPS(in[3], in[2], odd)
		} else {
			VUNPCKHPS(in[1], in[0], even)
			VUNPCKHPS(in[3], in[2], odd)
		}
		VUNPCKLPD(odd, even, out[2*i])
		VUNPCKHPD(odd, even, out[2*i+1])
	}
	return out
}

// pack emits pack16, which transposes 16 rows into a packed panel.
func pack() {
	function("pack16", "func(k int, b *float32, stride int, panel *float32)")
	Doc("pack16 transposes 16 rows, stride elements apart, into a panel with 16 elements per k.",
		"k must be a multiple of 4.")
	t := newTransposer(loadStrides())
	k, panel := Load(Param("k"), GP64()), Load(Param("panel"), GP64())
	b := [2]reg.Register{Load(Param("b"), GP64()), GP64()}
	LEAQ(Mem{Base: b[0], Index: t.strides[0], Scale: 8}, b[1])
	Label("loop")
	TESTQ(k, k)
	JZ(LabelRef("done"))
	for half, base := range b {
		for i, v := range t.columns(base, 0, nil) {
			VMOVUPS(v, at(panel, i*16+half*8))
		}
		ADDQ(Imm(16), base)
	}
	ADDQ(U32(256), panel)
	SUBQ(Imm(4), k)
	JMP(LabelRef("loop"))
	Label("done")
	finish()
}

const (
	// line is the size of a cache line in bytes.
	line = 64
	// This is the software prefetch distance in bytes. The kernel reads 32 rows at once, which is more than the
	// hardware prefetcher can track.
	ahead = 5 * line
)

// A gemvScan holds the registers of a GEMV kernel that processes four groups of eight rows. The kernel reads one
// cache line of each row per iteration. Each group has a cursor of four offsets: the current offset in B, the next
// offset in B, the offset in x and the offset in the sums buffer.
type gemvScan struct {
	strides
	b, x, cursors, gone, left reg.Register // the last two hold the number of bytes processed and the number remaining
}

// pointer returns base plus the i-th offset in a group's cursor.
func (w gemvScan) pointer(group, i int, base reg.Register) reg.Register {
	p := GP64()
	MOVQ(Mem{Base: w.cursors, Disp: 32*group + 8*i}, p)
	LEAQ(Mem{Base: base, Index: p, Scale: 4}, p)
	return p
}

// rows returns a group's current address and the base address for prefetching.
func (w gemvScan) rows(group int) (now, soon reg.Register) {
	now, soon = w.pointer(group, 0, w.b), w.pointer(group, 1, w.b)
	ADDQ(w.gone, now)
	SUBQ(w.left, soon)
	CMPQ(w.left, U32(ahead))
	CMOVQGT(now, soon)
	return now, soon
}

func (w gemvScan) prefetch(soon reg.Register, row int) { PREFETCHT0(w.row(soon, row, ahead/4)) }

func (w gemvScan) xPointer(group int) reg.Register {
	x := w.pointer(group, 2, w.x)
	ADDQ(w.gone, x)
	return x
}

// store saves a group's partial sums and adds them to its totals.
func (w gemvScan) store(group int, v, chains, sums reg.Register) {
	VMOVUPS(v, at(chains, 8*group))
	p := Mem{Base: w.pointer(group, 3, sums)}
	VADDPS(p, v, v)
	VMOVUPS(v, p)
}

// A gemvEmitter holds the three parts of the GEMV kernel that depend on the instruction set. The first loads the
// partial sums. The second processes one cache line of each row, or only part of a line if its boolean argument is
// true. The third returns the register that holds a group's partial sums.
type gemvEmitter struct {
	begin func(w gemvScan, chains reg.Register)
	step  func(w gemvScan, short bool)
	end   func(eight int) reg.Register
}

func (do gemvEmitter) function(name string) {
	function(name, "func(k int, cursors *int, x, b *float32, stride int, chains, sums *float32)")
	Doc(name+" advances 4 groups of 8 dot products by k elements. It multiplies x by rows of b, which",
		"are stride apart, updates the partial sums in chains and adds them to sums. cursors has four offsets",
		"per group: current in b, next in b (for prefetching), in x and in sums. x must be",
		"padded with zeros to a multiple of 16.")
	w := gemvScan{strides: loadStrides(), b: Load(Param("b"), GP64()), x: Load(Param("x"), GP64()),
		cursors: Load(Param("cursors"), GP64()), gone: GP64(), left: Load(Param("k"), GP64())}
	SHLQ(Imm(2), w.left)
	XORQ(w.gone, w.gone)
	do.begin(w, Load(Param("chains"), GP64()))
	Label("lines")
	CMPQ(w.left, Imm(line))
	JL(LabelRef("short"))
	do.step(w, false)
	ADDQ(Imm(line), w.gone)
	SUBQ(Imm(line), w.left)
	JMP(LabelRef("lines"))
	Label("short")
	TESTQ(w.left, w.left)
	JZ(LabelRef("done"))
	do.step(w, true)
	Label("done")
	chains, sums := Load(Param("chains"), GP64()), Load(Param("sums"), GP64())
	for i := range 4 {
		w.store(i, do.end(i), chains, sums)
	}
	finish()
}

// gemvTransposed emits the AVX2 GEMV kernel for a column-major matrix. This file refers to the contiguous columns as
// rows. For reproducible rounding, each dot product must be accumulated in order. Each SIMD lane therefore computes a
// separate dot product, and the matrix is transposed as it is loaded.
func gemvTransposed() {
	masks := GLOBL("masks", RODATA|NOPTR)
	for i := range 32 {
		DATA(4*i, U32(0xffffffff*uint32(1-i/16)))
	}
	var sums [4]reg.VecVirtual
	var t transposer
	xs := YMM()
	gemvEmitter{
		begin: func(w gemvScan, chains reg.Register) {
			t = newTransposer(w.strides)
			for i := range sums {
				sums[i] = YMM()
				VMOVUPS(at(chains, 8*i), sums[i])
			}
		},
		step: func(w gemvScan, short bool) {
			var mask reg.VecVirtual
			table := GP64()
			if short {
				mask = YMM()
				LEAQ(masks, table)
				SUBQ(w.left, table)
			}
			for i, sum := range sums {
				now, soon := w.rows(i)
				x := w.xPointer(i)
				for n := 0; n < 16; n += 4 {
					if short {
						VMOVUPS(at(table, 16+n), mask)
					}
					for j, v := range t.columns(now, n, mask) {
						VBROADCASTSS(at(x, n+j), xs)
						VFMADD231PS(xs, v, sum)
					}
					w.prefetch(soon, n/2)
					w.prefetch(soon, n/2+1)
				}
			}
		},
		end: func(i int) reg.Register { return sums[i] },
	}.function("gemvT32")
}

// gemvTransposedAVX512 emits the AVX-512 version of gemvTransposed.
func gemvTransposedAVX512() {
	var v [16]reg.VecVirtual
	var sums [4]reg.VecVirtual // even groups use the lower half of their register, odd groups the upper half
	gemvEmitter{
		begin: func(w gemvScan, chains reg.Register) {
			for i := range v {
				v[i] = ZMM()
			}
			for i := range sums {
				sums[i] = ZMM()
				VBROADCASTF64X4(at(chains, 8*i), sums[i])
			}
		},
		step: func(w gemvScan, short bool) {
			mask := K()
			if short {
				bits, n := GP64(), GP64()
				MOVQ(I32(-1), bits)
				MOVQ(w.left, n)
				SHRQ(Imm(2), n)
				BZHIQ(n, bits, bits)
				KMOVW(bits.As32(), mask)
			}
			for i := 0; i < 4; i += 2 { // Two groups share a register, but each has its own elements of x.
				a, soonA := w.rows(i)
				b, soonB := w.rows(i + 1)
				for j := range v {
					m := w.row([]reg.Register{a, b}[j/8], j%8, 0)
					if short {
						VMOVUPS_Z(m, mask, v[j])
					} else {
						VMOVUPS(m, v[j])
					}
				}
				x, y := w.xPointer(i), w.xPointer(i+1)
				for j, v := range transpose16(v) {
					VFMADD231PS_BCST(at(x, j), v, sums[i])
					VFMADD231PS_BCST(at(y, j), v, sums[i+1])
					w.prefetch([]reg.Register{soonA, soonB}[j/8], j%8)
				}
			}
		},
		end: func(i int) reg.Register {
			if i%2 == 1 {
				VEXTRACTF64X4(Imm(1), sums[i], sums[i].AsY())
			}
			return sums[i].AsY()
		},
	}.function("gemvT32AVX512")
}
