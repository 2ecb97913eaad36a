package main

import (
	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// strides holds registers with 1, 3, 5 and 7 times a matrix's row stride in bytes. With x86 scaled indexing, they let
// one base pointer address eight consecutive rows.
type strides [4]reg.Register

func loadStrides() strides {
	s := strides{Load(Param("stride"), GP64()), GP64(), GP64(), GP64()}
	SHLQ(Imm(2), s[0])
	LEAQ(Mem{Base: s[0], Index: s[0], Scale: 2}, s[1])
	LEAQ(Mem{Base: s[0], Index: s[0], Scale: 4}, s[2])
	LEAQ(Mem{Base: s[2], Index: s[0], Scale: 2}, s[3])
	return s
}

// row returns the address of float32 element n of matrix row i (0 to 7), where base points to row 0.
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

// A transposer emits code that loads four consecutive float32 values from each of eight matrix rows and transposes
// them into four vector registers. It reuses the same registers for every load. New ones would exhaust the register
// allocator of avo, the assembly generator, which never frees a register that is written in two halves.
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

// columns emits code that loads an 8×4 piece of the matrix at base, transposed. Result j holds element n+j of each of
// the eight rows. If mask is not nil, the elements that it excludes are not read and become zero.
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

// pack emits pack16, which transposes 16 matrix rows into the contiguous layout (packed panel) that the GEMM
// microkernel reads.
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
	// ahead is the software prefetch distance in bytes. The GEMV kernel reads 32 matrix rows at once, which is more
	// streams than the hardware prefetcher can track.
	ahead = 5 * line
)

// A gemvScan holds the registers of a GEMV kernel that multiplies 32 rows of matrix B by vector x. The kernel reads
// one cache line of each row per iteration.
//
// The rows form four groups of eight. Each row group has a cursor of four offsets, counted in float32 elements: to
// its rows in B, to the rows that a later call will read, into x, and into the output sums.
type gemvScan struct {
	strides
	// gone and left count the bytes of each matrix row that are already processed and that remain.
	b, x, cursors, gone, left reg.Register
}

// pointer emits code that computes base + 4*offset into a new register. The offset is entry i of the kernel's cursors
// argument for the given group of eight matrix rows, and counts float32 elements.
func (w gemvScan) pointer(group, i int, base reg.Register) reg.Register {
	p := GP64()
	MOVQ(Mem{Base: w.cursors, Disp: 32*group + 8*i}, p)
	LEAQ(Mem{Base: base, Index: p, Scale: 4}, p)
	return p
}

// rows emits code that computes two pointers into matrix B for a group of eight rows. The kernel reads from now and
// prefetches at a fixed distance after soon. The two are equal until the rows are nearly finished; then soon
// redirects the prefetches to the rows that will be processed next.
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

// store emits code that writes out v, the dot products of a group of eight matrix rows. It saves them in the buffer
// chains, so that a later call can continue them, and adds them to the output buffer sums.
func (w gemvScan) store(group int, v, chains, sums reg.Register) {
	VMOVUPS(v, at(chains, 8*group))
	p := Mem{Base: w.pointer(group, 3, sums)}
	VADDPS(p, v, v)
	VMOVUPS(v, p)
}

// A gemvEmitter generates a GEMV kernel from three callbacks that differ between AVX2 and AVX-512:
//   - begin loads the partial dot products of 32 matrix rows into registers.
//   - step accumulates one cache line of each row, or a final partial line if short is true.
//   - end returns the register with the dot products of one group of eight rows.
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

// gemvTransposed emits the AVX2 GEMV kernel for a matrix that is stored transposed, so that each output is the dot
// product of the input vector with one contiguous row. For reproducible rounding, each dot product must be
// accumulated in element order. Each SIMD lane therefore handles a separate row, and the kernel transposes rows as it
// loads them.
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
	// sums[i] holds the dot products of matrix rows 8*i to 8*i+7: in its lower half if i is even, else in its upper
	// half.
	var sums [4]reg.VecVirtual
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
			// Transpose two groups of eight matrix rows at once. Each group has its own position in the input vector.
			for i := 0; i < 4; i += 2 {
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
