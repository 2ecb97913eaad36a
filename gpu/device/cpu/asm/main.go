// Command asm generates the SIMD kernels of package cpu with avo. It is a separate module so that avo is not a
// dependency of the main program.
package main

import (
	"flag"
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/pass"
	"github.com/mmcloughlin/avo/reg"
)

func main() {
	ofWeights := flag.Bool("weights", false, "generate the gemm_gguf kernels instead of the others")
	flag.Parse()
	ConstraintExpr("amd64")
	pass.Compile = pass.Concat(pass.Compile, pass.FunctionPass(checkRegisters), pass.FunctionPass(encodeAVXVNNI))
	if *ofWeights {
		weights()
		Generate()
		return
	}
	pack()
	transposeRows()
	copyRows()
	gemvTransposed()
	gemvTransposedAVX512()
	for _, regs := range []int{8, 4, 2, 1} {
		gemvColumns(regs)
	}
	axpyRows()
	epilogueKernels()
	dot()
	extremum("max8", "maximum", VMAXPS)
	extremum("min8", "minimum", VMINPS)
	binaryKernels()
	scores()
	rotate()
	int8Kernels()
	adamw()
	e := newExponential()
	activations(e)
	d := newDecay(e)
	erf := newErfConstants()
	errorFunction(d, erf)
	wideErrorFunction(e, erf)
	softmax(d)
	quotient()
	scaled()
	swiglu(e)
	wideExponentialKernels(e)
	wideElementKernels()
	directKernels()
	tiledKernels()
	evens()
	maxEvens()
	unfoldKernels()
	broadcastKernels()
	clampKernel()
	layerNormKernels()
	winogradKernels()
	pageKernels()
	selectKernel()
	addEvens()
	uniform()
	wideUniform()
	affineKernels()
	scaledKernels()
	fusedMultiplyAdd()
	updateState(16, YMM)
	updateState(32, YMM)
	updateState(128, ZMM)
	shared := constants{}
	elementaryKernels(shared)
	accumulatorKernels(shared)
	castKernels(shared)
	prefetchKernel()
	Generate()
}

const unroll = 4

func function(name, signature string) {
	TEXT(name, NOSPLIT, signature)
	Pragma("noescape")
}

// at returns the address of float32 element i after base.
func at(base reg.Register, i int) Mem { return Mem{Base: base, Disp: 4 * i} }

func zeros(n int) []reg.VecVirtual {
	v := make([]reg.VecVirtual, n)
	for i := range v {
		v[i] = YMM()
		VXORPS(v[i], v[i], v[i])
	}
	return v
}

func finish() {
	VZEROUPPER()
	RET()
}

// loop emits a loop that performs as many steps as register k holds. body(n) must emit the code for n steps. The main
// loop runs body(by), and a second loop runs body(1) for the remaining steps.
func loop(k reg.Register, by int, body func(steps int)) {
	Label("many")
	CMPQ(k, Imm(uint64(by)))
	JL(LabelRef("few"))
	body(by)
	SUBQ(Imm(uint64(by)), k)
	JMP(LabelRef("many"))
	Label("few")
	TESTQ(k, k)
	JZ(LabelRef("done"))
	body(1)
	DECQ(k)
	JMP(LabelRef("few"))
	Label("done")
}

// transposeRows emits the transposition of eight rows, in tiles of 8×4.
func transposeRows() {
	function("transposeRows8", "func(n int, from *float32, fromStride int, to *float32, toStride int)")
	Doc("transposeRows8 transposes 8 rows of n elements, a multiple of 8. Strides are in elements.")
	n, stride, to, toStride := word("n"), inBytes("fromStride"), word("to"), inBytes("toStride")
	rows := rowPointers(word("from"), stride)
	rows = append(rows, rowPointers(rows[1], stride)[1])
	ahead := GP64()
	each(n, func() {
		LEAQ(Mem{Base: rows[0], Index: stride, Scale: 8}, ahead)
		for range 8 {
			PREFETCHT1(Mem{Base: ahead})
			ADDQ(stride, ahead)
		}
		for half := range 2 {
			v := []reg.VecVirtual{YMM(), YMM(), YMM(), YMM()}
			for i, r := range v {
				VBROADCASTF128(rowOf(rows, stride, i).Offset(16*half), r)
				VINSERTF128(Imm(1), rowOf(rows, stride, i+4).Offset(16*half), r, r)
			}
			for _, column := range transposeHalves(v) {
				VMOVUPS(column, at(to, 0))
				ADDQ(toStride, to)
			}
		}
	}, rows...)
	finish()
}

func addTo(sums reg.Register, acc []reg.VecVirtual) {
	for i, r := range acc {
		VADDPS(at(sums, i*8), r, r)
		VMOVUPS(r, at(sums, i*8))
	}
}

// gemvColumns emits a GEMV kernel that multiplies a vector by 8*regs columns of a row-major matrix. The sums stay in
// regs vector registers of eight float32 values each.
func gemvColumns(regs int) {
	name := fmt.Sprint("gemvCols", 8*regs)
	function(name, "func(k int, x, b *float32, stride int, sums *float32)")
	Doc(fmt.Sprintf("%s adds to %d sums the product of the k-element vector x and k rows of b,", name, 8*regs),
		"which are stride elements apart.")
	k, x, b := Load(Param("k"), GP64()), Load(Param("x"), GP64()), Load(Param("b"), GP64())
	stride := Load(Param("stride"), GP64())
	SHLQ(Imm(2), stride)
	acc, xs := zeros(regs), YMM()
	loop(k, unroll, func(steps int) {
		for u := range steps {
			// Prefetch explicitly, because the hardware prefetcher cannot follow rows that are in different pages.
			for line := 0; line < regs/2; line++ {
				PREFETCHT0(Mem{Base: b, Index: stride, Scale: 8, Disp: 64 * line})
			}
			VBROADCASTSS(at(x, u), xs)
			for i, r := range acc {
				VFMADD231PS(at(b, i*8), xs, r)
			}
			ADDQ(stride, b)
		}
		ADDQ(Imm(uint64(4*steps)), x)
	})
	addTo(Load(Param("sums"), GP64()), acc)
	finish()
}

// axpyRows emits a GEMV kernel that adds eight matrix rows, each scaled by one element of the input vector, to the
// output. It reads each row in address order, which is the fastest memory access pattern.
func axpyRows() {
	const high = 8
	function("axpyRows8", "func(n int, x, b *float32, stride int, sums *float32)")
	Doc("axpyRows8 adds x[i] times row i of b to n sums, for i from 0 to 7 in order. Rows are",
		"stride elements apart, and n must be a multiple of 16.")
	n, x, b := Load(Param("n"), GP64()), Load(Param("x"), GP64()), Load(Param("b"), GP64())
	stride, sums := Load(Param("stride"), GP64()), Load(Param("sums"), GP64())
	SHLQ(Imm(2), stride)
	stride3, low := GP64(), GP64()
	LEAQ(Mem{Base: stride, Index: stride, Scale: 2}, stride3)
	LEAQ(Mem{Base: b, Index: stride, Scale: 4}, low)
	var xs [high]reg.VecVirtual
	for i := range xs {
		xs[i] = YMM()
		VBROADCASTSS(at(x, i), xs[i])
	}
	acc := []reg.VecVirtual{YMM(), YMM()}
	Label("loop")
	TESTQ(n, n)
	JZ(LabelRef("done"))
	for j, r := range acc {
		VMOVUPS(at(sums, j*8), r)
	}
	for i, v := range xs {
		m := Mem{Base: []reg.Register{b, low}[i/4]}
		if i%4 > 0 {
			m.Index, m.Scale = []reg.Register{stride, stride, stride3}[i%4-1], []uint8{1, 2, 1}[i%4-1]
		}
		for j, r := range acc {
			VFMADD231PS(m.Offset(32*j), v, r)
		}
	}
	for j, r := range acc {
		VMOVUPS(r, at(sums, j*8))
	}
	for _, p := range []reg.Register{b, low, sums} {
		ADDQ(Imm(64), p)
	}
	SUBQ(Imm(16), n)
	JMP(LabelRef("loop"))
	Label("done")
	finish()
}

// canonNaN emits code that replaces every NaN in v with the fixed bit pattern in register nan, so that results are
// bit-identical on all hardware.
func canonNaN(nan, v reg.VecVirtual) {
	m := YMM()
	VCMPPS(Imm(3), v, v, m)
	VBLENDVPS(m, nan, v, v)
}

func broadcast(name string, bits uint32) reg.VecVirtual {
	m, r := GLOBL(name, RODATA|NOPTR), YMM()
	DATA(0, U32(bits))
	VBROADCASTSS(m, r)
	return r
}

// epilogueKernels emits the kernels that post-process the rows of a GEMM result.
func epilogueKernels() {
	function("canon8", "func(n int, dst, src *float32)")
	Doc("canon8 copies n elements, a multiple of 8, replacing every NaN with the canonical NaN.")
	n, dst, src := Load(Param("n"), GP64()), Load(Param("dst"), GP64()), Load(Param("src"), GP64())
	nan, v := broadcast("nan0", 0x7fc00000), YMM()
	each(n, func() {
		VMOVUPS(at(src, 0), v)
		canonNaN(nan, v)
		VMOVUPS(v, at(dst, 0))
	}, dst, src)
	finish()

	function("times8", "func(n int, v *float32, by float32)")
	Doc("times8 multiplies n elements, a multiple of 8, by a scalar in place.")
	n, dst = Load(Param("n"), GP64()), Load(Param("v"), GP64())
	by, w := scalar("by"), YMM()
	each(n, func() {
		VMULPS(at(dst, 0), by, w)
		VMOVUPS(w, at(dst, 0))
	}, dst)
	finish()

	function("axpy8", "func(n int, v, x *float32, by float32)")
	Doc("axpy8 sets n elements, a multiple of 8, to by·x + v.")
	n, dst, src = Load(Param("n"), GP64()), Load(Param("v"), GP64()), Load(Param("x"), GP64())
	by, w = scalar("by"), YMM()
	each(n, func() {
		VMOVUPS(at(dst, 0), w)
		VFMADD231PS(at(src, 0), by, w)
		VMOVUPS(w, at(dst, 0))
	}, dst, src)
	finish()
}
