package selftest

import (
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
)

// goldenCPU has a line for each of cpuCommands, with a digest for each kind of Values and then its description.
//
//go:embed golden_cpu.txt
var goldenCPU string

// VerifyCPU checks that d reproduces the golden vectors of the CPU's assembly kernels for the given kinds of inputs. It
// stops at the first difference.
func VerifyCPU(d Device, inputs ...Values) error {
	lines := strings.Split(goldenCPU, "\n")
	cmds := cpuCommands()
	if len(lines) != len(cmds)+1 {
		return errors.New("golden_cpu.txt is out of date; run go test ./gpu/internal/selftest -update")
	}
	for i, c := range cmds {
		want := strings.Fields(lines[i])
		for _, v := range inputs {
			got, err := digest(d, c, v)
			if err != nil {
				return fmt.Errorf("self-test of %s: %w", Describe(c), err)
			}
			if got != want[v] {
				return fmt.Errorf("%w in %s", ErrInexact, Describe(c))
			}
		}
	}
	return nil
}

func digest(d Device, c kernel.Command, v Values) (string, error) {
	result, err := NewCase("golden", v, c).Run(d)
	return fmt.Sprintf("%.8x", sha256.Sum256(result)), err
}

// cpuCommands returns commands that reach every assembly kernel of package cpu, which a test there checks. Each process
// runs them at its start, so they are as small as the kernels allow.
func cpuCommands() []kernel.Command {
	shared := []kernel.Op{
		kernel.Unary, kernel.Binary, kernel.Expression, kernel.Add, kernel.Mul, kernel.SwiGLUBack, kernel.RoPE,
		kernel.AdamW, kernel.Random, kernel.Quantize, kernel.GemmQ8, kernel.GemmQ4, kernel.GemmI8, kernel.GemmAffine,
		kernel.Im2col, kernel.Col2im, kernel.WinogradInput, kernel.WinogradOutput, kernel.CausalConv, kernel.SDPA,
	}
	all := slices.DeleteFunc(ExactCommands(), func(c kernel.Command) bool { return !slices.Contains(shared, c.Op) })
	return slices.Concat(cpuWeightMatmuls(), cpuFloatMatmuls(), cpuRowCommands(), cpuImageCommands(), all,
		cpuWholeVectorCommands(), cpuArrayCommands(), arrayCommands())
}

// cpuArrayCommands returns commands for the kernels of expressions and casts. A program of one operation has a kernel
// of its own, and a longer one runs in registers, with other code for each size of a block.
func cpuArrayCommands() []kernel.Command {
	const everyBlock = (16+4+1)*16 + 9
	x, y, z := kernel.Load(0, 0), kernel.Load(1, 0), kernel.Load(0, 1)
	expression := func(n uint32, program kernel.Expr) kernel.Command {
		return kernel.Command{Op: kernel.Expression, M: 1, N: 1, K: 1, L: n, Params: program.Encode()}
	}
	all := []kernel.Command{
		expression(everyBlock, x.Combine(kernel.Less, y).Select(x.Div(z).Apply(kernel.Floor), y.Combine(kernel.Most, z))),
		expression(8, x.Select(y, z)),
		{Op: kernel.Cast, M: 1, N: 16, A: kernel.Operand{Type: kernel.I32}},
		{Op: kernel.Cast, M: 1, N: 16, Dst: kernel.Operand{Type: kernel.I32}},
	}
	for _, f := range []kernel.Function{kernel.Equal, kernel.NotEqual, kernel.LessOrEqual} {
		all = append(all, expression(8, x.Combine(f, y)))
	}
	return all
}

// cpuWholeVectorCommands returns commands for the kernels that AVX-512 uses only on multiples of 16 elements.
func cpuWholeVectorCommands() []kernel.Command {
	const n = 64 + 16
	all := SDPA{Sequences: 1, Tokens: 2, Heads: 1, KVHeads: 1, Dim: 16, Rows: 64, Dropout: 0.25}.Commands()
	for _, f := range []kernel.Function{kernel.Exp, kernel.Erf} {
		params := [10]uint32{kernel.UnaryFunction: f}
		all = append(all, kernel.Command{Op: kernel.Unary, M: 1, N: n, Params: params})
	}
	for _, f := range []kernel.Function{kernel.Plus, kernel.Minus, kernel.Times} {
		for stride := range uint32(2) {
			params := [10]uint32{
				kernel.BinaryFunction: f, kernel.BinaryLastStrideA: 1, kernel.BinaryLastStrideB: stride,
			}
			all = append(all, kernel.Command{Op: kernel.Binary, M: 1, N: 1, K: 1, L: n, Params: params})
		}
	}
	return all
}

// cpuWeightMatmuls returns commands for the matmul kernels of each format of weights.
func cpuWeightMatmuls() (all []kernel.Command) {
	for _, t := range kernel.WeightTypes() {
		block := uint32(t.Format().Elements)
		k := max(64, block)
		all = append(all,
			Linear(t, kernel.Chain, 1, 32, 2*block), // Strips need 32 columns, and have a loop for a single row.
			Linear(t, kernel.Chain, 5, 33, k),
			Linear(t, kernel.Chain, 25, 32, k), // Tiles take over after 24 rows.
			Linear(t, kernel.Lanes, 1, 3, 512))
		if block == kernel.Block { // AVX-512 leaves the dot product of an odd number of blocks to AVX2.
			all = append(all, Linear(t, kernel.Lanes, 1, 3, 5*block))
		}
	}
	for _, t := range []kernel.DType{kernel.F16, kernel.BF16} {
		all = append(all, Linear(t, kernel.Lanes, 11, 17, 64),
			Scaled(kernel.GemmRotated, t, kernel.TransB|kernel.Unguarded, 2, 3, 64))
	}
	for _, op := range []kernel.Op{kernel.GemmRotated, kernel.GemmHalf} {
		forward := Scaled(op, kernel.Q80, kernel.TransB, 17, 33, 128)
		forward.C = Present
		all = append(all, InBothVersions(forward, Scaled(op, kernel.F32, kernel.TransA|kernel.AddTo, 8, 32, 64))...)
	}
	return append(all, gramMatrix())
}

// cpuFloatMatmuls returns commands for the kernels of float matmuls.
func cpuFloatMatmuls() []kernel.Command {
	all := []kernel.Command{
		{Op: kernel.Gemm, Flags: kernel.TransB, M: 1, N: 33, K: 37},
		{Op: kernel.Gemm, M: 1, N: 64, K: 9, Params: [10]uint32{kernel.GemmAlpha: math.Float32bits(0.3)}},
		{Op: kernel.Gemm, M: 1, N: 32 + 16 + 8, K: 9},
		{Op: kernel.Gemm, M: 1, N: 256, K: 9},
		{Op: kernel.Gemm, Flags: kernel.TransA | kernel.TransB | kernel.FlagGELU, M: 9, N: 17, K: 9},
		{Op: kernel.Gemm, Flags: kernel.TransA, M: 49, N: 61, K: 59, C: Present}, // It takes both tiled kernels.
		{Op: kernel.Gemm, Flags: kernel.TransB, M: 9, N: 32, K: 32},              // It takes the kernel for few rows.
	}
	// Each number of rows has a microkernel for 8 columns, and for one to four panels of 16.
	for m := uint32(2); m <= 6; m++ {
		for _, n := range []uint32{16 + 8, 32, 48, 64} {
			all = append(all, kernel.Command{Op: kernel.Gemm, M: m, N: n, K: 19, C: Present})
		}
	}
	return all
}

// cpuRowCommands returns commands for the kernels of norms, softmax, reductions and attention.
func cpuRowCommands() []kernel.Command {
	all := []kernel.Command{
		{Op: kernel.Softmax, M: 2, N: 64}, {Op: kernel.Softmax, M: 2, N: 75}, {Op: kernel.SwiGLU, M: 1, N: 59},
		{Op: kernel.RMSNorm, M: 2, N: 75, B: Present}, {Op: kernel.LayerNorm, M: 2, N: 75, B: Present, C: Present},
		Attention(kernel.Attention, 1, 1, 1, 32, 19),
	}
	for f := kernel.ReduceSum; f <= kernel.ReduceSquares; f++ {
		params := [10]uint32{kernel.ReduceFunction: f}
		all = append(all, kernel.Command{Op: kernel.Reduce, M: 2, N: 75, K: 1, Params: params})
	}
	for heads := uint32(1); heads <= 6; heads++ {
		all = append(all, PackedAttention(kernel.F16, 1, heads, 1, 32, 70),
			PackedAttention(kernel.Q80, 1, heads, 1, 32, 70))
	}
	for _, dim := range []uint32{16, 32, 128} {
		params := [10]uint32{kernel.DeltaRuleBetaIndex: 1}
		all = append(all, kernel.Command{Op: kernel.DeltaRule, M: 1, N: 1, K: dim, L: 1, Params: params})
	}
	return all
}

// cpuImageCommands returns commands for the kernels that work on images, such as convolutions.
func cpuImageCommands() []kernel.Command {
	const square, height, width = 1 | 1<<16, 4, 40
	window := func(stride uint32) [10]uint32 {
		return [10]uint32{
			kernel.WindowHeight: height, kernel.WindowOutHeight: height / stride,
			kernel.WindowWidth: width, kernel.WindowOutWidth: width / stride,
			kernel.WindowKernel: 3 * square, kernel.WindowStride: stride * square, kernel.WindowPadding: square,
		}
	}
	pooling, tiles := window(2), window(1)
	pooling[kernel.PoolFunction] = kernel.ReduceMax
	tiles[kernel.WinogradMatrixStride] = 8
	return []kernel.Command{
		{Op: kernel.Conv2D, M: 1, N: 2, K: 2, Params: window(1)},
		{Op: kernel.Conv2D, M: 1, N: 1, K: 2, Params: window(2)}, // One filter takes the microkernels for one row.
		{Op: kernel.Pool2D, M: 1, Params: pooling},
		{Op: kernel.WinogradOutput, M: 1, N: 1, L: 8, Params: tiles},
	}
}
