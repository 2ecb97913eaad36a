package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	"github.com/mmcloughlin/avo/ir"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// These flags select the steps of a direct kernel's epilogue, in their order. Package cpu has the same constants.
const (
	addSums = 1 << iota
	lastBlock
	timesAlpha
	addRowBias
	addColumnBias
	addResidual
	rectify
)

// A direct emits a GEMM microkernel that reads the rows of A where they are, which saves packing them, and
// applies the epilogue while the tile is in registers.
type direct struct {
	rows, wide int  // wide is the number of vectors in a row of the tile; a tile of one vector is masked
	avx512     bool // a vector is then a whole panel of B, and a tile spans several panels
	ahead      int  // rows of A that each panel prefetches
	acc        []reg.VecVirtual
	mask       reg.VecVirtual
	column     reg.Register // byte offset of the tile in a row of the output
}

func word(param string) reg.Register { return Load(Param(param), GP64()) }

// inBytes loads a parameter that counts float32 elements, and converts it to bytes.
func inBytes(param string) reg.Register {
	r := word(param)
	SHLQ(Imm(2), r)
	return r
}

func directKernels() {
	for rows := 1; rows <= 6; rows++ {
		gemmDirect(fmt.Sprintf("direct%dx16", rows), direct{rows: rows, wide: 2, ahead: 2})
		gemmDirect(fmt.Sprintf("direct%dx8", rows), direct{rows: rows, wide: 1, ahead: 2})
	}
	gemmDirect("directNarrow6x16", direct{rows: 6, wide: 2, ahead: 6})
	for rows := 4; rows <= 6; rows++ {
		for wide := 2; wide <= 4; wide++ {
			gemmDirect(fmt.Sprintf("direct%dx%d", rows, 16*wide), direct{rows: rows, wide: wide, avx512: true})
		}
	}
}

func (d *direct) vector() reg.VecVirtual {
	if d.avx512 {
		return ZMM()
	}
	return YMM()
}

func (d *direct) vectorBytes() int { return int(d.vector().Size()) }

func (d *direct) zero() reg.VecVirtual {
	v := d.vector()
	VXORPS(v, v, v)
	return v
}

func gemmDirect(name string, d direct) {
	function(name, "func(k, n int, a *float32, aStride int, b, to *float32, toStride, flags int, alpha float32, "+
		"rowBias, columnBias, residual, nextA, nextB *float32, nextBStride int)")
	Doc(name + " is a directKernel.")
	d.column = GP64()
	XORQ(d.column, d.column)
	b, stride := word("b"), inBytes("aStride")
	Label("tile")
	d.prefetchRows("to", prefetchForWrite)
	d.unless(addResidual, "sums", func() { d.prefetchRows("residual", func(m Op) { PREFETCHT0(m) }) })
	if d.avx512 {
		d.multiplyPanels(b, stride)
	} else {
		d.multiply(b, stride)
	}
	d.epilogue(name)
	if d.wide > 1 && !d.avx512 {
		ADDQ(Imm(64), d.column)
		CMPQ(d.column, inBytes("n"))
		JL(LabelRef("tile"))
	}
	finish()
}

// unless emits code that skips body unless the flag is set.
func (d *direct) unless(flag uint32, label string, body func()) {
	TESTQ(U32(flag), word("flags"))
	JZ(LabelRef(label))
	body()
	Label(label)
}

// eachVector calls do with each accumulator and its address in a matrix with the layout of the output.
func (d *direct) eachVector(param string, do func(v reg.VecVirtual, at Mem)) {
	row, stride := word(param), inBytes("toStride")
	for i, v := range d.acc {
		if i > 0 && i%d.wide == 0 {
			ADDQ(stride, row)
		}
		do(v, Mem{Base: row, Index: d.column, Scale: 1, Disp: d.vectorBytes() * (i % d.wide)})
	}
}

func (d *direct) prefetchRows(param string, prefetch func(Op)) {
	row, stride := word(param), inBytes("toStride")
	for range d.rows {
		for line := 0; line < d.wide*d.vectorBytes(); line += 64 {
			prefetch(Mem{Base: row, Index: d.column, Scale: 1, Disp: line + 60})
		}
		prefetch(Mem{Base: row, Index: d.column, Scale: 1})
		ADDQ(stride, row)
	}
}

// prefetchForWrite emits PREFETCHW, which takes a cache line away from the other cores that have read it. Go's
// assembler does not know the instruction, so it is encoded with the address in AX.
func prefetchForWrite(m Op) {
	LEAQ(m, reg.RAX)
	for _, b := range []U8{0x0f, 0x0d, 0x08} {
		Instruction(&ir.Instruction{Opcode: "BYTE", Operands: []Op{b}, Inputs: []Op{reg.RAX}})
	}
}

// multiply emits the loop over k, which leaves b at the next panel.
func (d *direct) multiply(b, stride reg.Register) {
	k, aheadA, aheadB, aheadStride, offset := word("k"), GP64(), word("nextB"), inBytes("nextBStride"), GP64()
	MOVQ(d.column, aheadA)
	SHRQ(Imm(5), aheadA) // Each panel prefetches two rows.
	IMULQ(stride, aheadA)
	ADDQ(word("nextA"), aheadA)
	MOVQ(d.column, offset)
	bases, aheads := rowPointers(word("a"), stride), []reg.Register{aheadA}
	if d.ahead > 3 {
		aheads = rowPointers(aheadA, stride)
	}
	d.acc = zeros(d.rows * d.wide)
	loop(k, 8, func(steps int) {
		if steps > 1 {
			for i := range d.ahead {
				PREFETCHT1(rowOf(aheads, stride, i))
			}
			PREFETCHT1(Mem{Base: aheadB, Index: offset, Scale: 1})
			for _, r := range aheads {
				ADDQ(Imm(32), r)
			}
			ADDQ(aheadStride, offset)
		}
		d.steps(steps, bases, stride, b)
	})
}

// multiplyPanels is multiply for AVX-512. It prefetches all rows of the next strip, and a line of the next B for each
// panel. The widest tile also prefetches its own B from L2, which would slow a narrower one down.
func (d *direct) multiplyPanels(b, stride reg.Register) {
	const stepsAhead = 6
	k, panel, aheadB, aheadStride := word("k"), word("k"), word("nextB"), inBytes("nextBStride")
	SHLQ(Imm(6), panel)
	bases, aheads, panels := rowPointers(word("a"), stride), rowPointers(word("nextA"), stride), rowPointers(b, panel)
	for range d.rows * d.wide {
		d.acc = append(d.acc, d.zero())
	}
	bs, as := []reg.VecVirtual{ZMM(), ZMM(), ZMM(), ZMM()}[:d.wide], []reg.VecVirtual{ZMM(), ZMM()}
	loop(k, 8, func(steps int) {
		for u := range steps {
			if u < 6 {
				PREFETCHT1(rowOf(aheads, stride, u))
			}
			if steps > 1 && u < d.wide {
				PREFETCHT1(at(aheadB, 16*u))
			}
			for j, r := range bs {
				VMOVUPS(rowOf(panels, panel, j).Offset(64*u), r)
				if d.wide == 4 {
					PREFETCHT0(rowOf(panels, panel, j).Offset(64 * (u + stepsAhead)))
				}
			}
			for i := range d.rows {
				VBROADCASTSS(rowOf(bases, stride, i).Offset(4*u), as[i%2])
				for j, r := range bs {
					VFMADD231PS(as[i%2], r, d.acc[i*d.wide+j])
				}
			}
		}
		for i := range bases {
			ADDQ(U32(4*steps), bases[i])
			ADDQ(U32(4*steps), aheads[i])
			ADDQ(U32(64*steps), panels[i])
		}
		ADDQ(aheadStride, aheadB)
	})
}

// rowPointers returns two pointers with three rows each, which address all rows without further arithmetic.
func rowPointers(first, stride reg.Register) []reg.Register {
	fourth := GP64()
	LEAQ(Mem{Base: first, Index: stride, Scale: 2}, fourth)
	ADDQ(stride, fourth)
	return []reg.Register{first, fourth}
}

func rowOf(pointers []reg.Register, stride reg.Register, i int) Mem {
	if i%3 == 0 {
		return Mem{Base: pointers[i/3]}
	}
	return Mem{Base: pointers[i/3], Index: stride, Scale: uint8(i % 3)}
}

// steps emits the multiplications for n steps of k, and advances the pointers.
func (d *direct) steps(n int, bases []reg.Register, stride, b reg.Register) {
	bs, as := []reg.VecVirtual{YMM(), YMM()}[:d.wide], []reg.VecVirtual{YMM(), YMM()}
	for u := range n {
		PREFETCHT0(at(b, 16*(u+8)))
		for j, r := range bs {
			VMOVUPS(at(b, 16*u+8*j), r)
		}
		for i := range d.rows {
			VBROADCASTSS(rowOf(bases, stride, i).Offset(4*u), as[i%2])
			for j, r := range bs {
				VFMADD231PS(as[i%2], r, d.acc[i*d.wide+j])
			}
		}
	}
	for _, base := range bases {
		ADDQ(U32(uint32(n*4)), base)
	}
	ADDQ(U32(uint32(n*64)), b)
}

// add emits code that adds the vector at an address to v.
func (d *direct) add(v reg.VecVirtual, from Mem) {
	if d.mask == nil {
		VADDPS(from, v, v)
		return
	}
	x := YMM()
	VMASKMOVPS(from, d.mask, x)
	VADDPS(x, v, v)
}

func (d *direct) epilogue(name string) {
	if d.wide == 1 {
		d.mask = YMM()
		VMOVQ(word("n"), d.mask.AsX())
		VPBROADCASTD(d.mask.AsX(), d.mask)
		VPCMPGTD(laneNumbers("lanes_"+name), d.mask, d.mask)
	}
	all := func(op func(...Op), x reg.VecVirtual) {
		for _, v := range d.acc {
			op(v, x, v) // In this order, VMAXPS keeps a NaN.
		}
	}
	d.unless(addSums, "first", func() {
		d.eachVector("to", d.add)
		JMP(LabelRef("summed"))
	})
	all(VADDPS, d.zero()) // The total starts from +0, which matters if the sum is -0.
	Label("summed")
	d.unless(lastBlock, "store", func() {
		d.unless(timesAlpha, "scaled", func() { all(VMULPS, broadcastParam("alpha", d.vector())) })
		d.biases()
		d.unless(addResidual, "added", func() { d.eachVector("residual", d.add) })
		d.unless(rectify, "rectified", func() { all(VMAXPS, d.zero()) })
		d.canonicalize(name)
	})
	d.eachVector("to", func(v reg.VecVirtual, to Mem) {
		if d.mask == nil {
			VMOVUPS(v, to)
		} else {
			VMASKMOVPS(v, d.mask, to)
		}
	})
}

func (d *direct) biases() {
	d.unless(addRowBias, "rows", func() {
		bias, x := word("rowBias"), d.vector()
		for i, v := range d.acc {
			if i%d.wide == 0 {
				VBROADCASTSS(at(bias, i/d.wide), x)
			}
			VADDPS(x, v, v)
		}
	})
	d.unless(addColumnBias, "columns", func() {
		bias := word("columnBias")
		for i, v := range d.acc {
			d.add(v, Mem{Base: bias, Index: d.column, Scale: 1, Disp: d.vectorBytes() * (i % d.wide)})
		}
	})
}

// canonicalize emits canonNaN for the whole tile. With AVX2 it comes behind a test of half as many instructions.
func (d *direct) canonicalize(name string) {
	if d.avx512 {
		nan, isNaN := ZMM(), K()
		VBROADCASTSS(constant("nan_"+name, 0x7fc00000), nan)
		for _, v := range d.acc {
			VCMPPS(Imm(3), v, v, isNaN)
			VMOVAPS(nan, isNaN, v)
		}
		return
	}
	found, x := zeros(1)[0], YMM()
	for i := 0; i < len(d.acc); i += 2 {
		VCMPPS(Imm(3), d.acc[i], d.acc[min(i+1, len(d.acc)-1)], x)
		VORPS(x, found, found)
	}
	VTESTPS(found, found)
	JZ(LabelRef("store"))
	nan := broadcast("nan_"+name, 0x7fc00000)
	for _, v := range d.acc {
		canonNaN(nan, v)
	}
}

// laneNumbers emits a read-only vector of the integers 0 to 7, and returns its address.
func laneNumbers(name string) Mem {
	m := GLOBL(name, RODATA|NOPTR)
	for i := range 8 {
		DATA(4*i, U32(i))
	}
	return m
}
