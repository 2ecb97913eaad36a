package op_test

import (
	"math"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/kernel/op"
)

func operand(index kernel.Buffer, t kernel.DType) kernel.Operand {
	return kernel.Operand{Buffer: index + 1, Type: t}
}

func check(cmds ...kernel.Command) error {
	checker := kernel.Checker{Size: func(kernel.Buffer) uint64 { return 1 << 30 }}
	_, _, err := checker.List(cmds, kernel.Reference{})
	return err
}

// A sample sets every field of its builder, so the kernel must have no use for whatever remains zero.
func TestEveryKernelHasAValidAndCompleteBuilder(t *testing.T) {
	all := samples(op.LoadA(0).Mul(op.LoadB(0)).Add(op.LoadC(1)))
	for _, spec := range kernel.Specs {
		i := slices.IndexFunc(all, func(c kernel.Command) bool { return c.Op == spec.Op })
		if i < 0 {
			t.Fatalf("%s has no builder: add it to gpu/kernel/internal/bindgen/signatures.go", spec.Name)
		}
		c := all[i]
		if err := check(c); err != nil {
			t.Error(err)
		}
		if c.Op == kernel.Expression {
			continue // Its program and its broadcasts do not fill their slots.
		}
		words := []*uint32{
			(*uint32)(&c.A.Buffer), (*uint32)(&c.B.Buffer), (*uint32)(&c.C.Buffer), &c.M, &c.N, &c.K, &c.L,
		}
		for p := range c.Params {
			words = append(words, &c.Params[p])
		}
		for _, word := range words {
			if *word != 0 {
				continue
			}
			*word = 9
			if err := check(c); err == nil || !strings.Contains(err.Error(), "is not used") {
				t.Errorf("%s has no field for the 9 in %+v", spec.Name, c)
			}
			*word = 0
		}
		for bit := range 16 {
			c.Flags = all[i].Flags | 1<<bit
			isOfHost := c.Op.IsScaled() && 1<<bit == kernel.Unguarded
			if c != all[i] && !isOfHost && check(c) == nil {
				t.Errorf("%s has no field for the flag %#x", spec.Name, 1<<bit)
			}
		}
	}
}

func TestFillConvertsItsValue(t *testing.T) {
	for value, want := range map[float64]int32{
		-7.9: -7, 1<<24 + 1: 1<<24 + 1, 1e20: math.MaxInt32, -1e20: math.MinInt32, math.NaN(): 0,
	} {
		c := op.Fill{Dst: op.Ints(1), Value: value}.Command()
		if got := int32(c.Params[kernel.FillBits]); got != want {
			t.Errorf("%g becomes %d, want %d", value, got, want)
		}
	}
}

func TestMistakesAreRefusedAndExplained(t *testing.T) {
	y, x := op.At(1), op.At(2)
	expression := func(e op.Expr) kernel.Command {
		return op.Expression{Dst: y, A: x, Shape: [4]uint32{1, 1, 1, 1}, Expr: e}.Command()
	}
	long, deep := op.Constant(1), op.Constant(1)
	for range 5 {
		long = long.Mul(op.LoadA(0)).Add(op.Constant(2))
		deep = op.LoadA(0).Sub(deep)
	}
	for want, c := range map[string]kernel.Command{
		"must have 5 (type 0 is F32; type 5 is I32)": {Op: kernel.ArgMax, Dst: y, A: x, M: 1, N: 1},

		"(type 17 is Q4_0;":      op.ArgMax{Dst: operand(0, kernel.Q40), X: x, Rows: 1, Cols: 1}.Command(),
		"(N is Cols)":            op.Softmax{Dst: y, X: x, Rows: 1}.Command(),
		"(K is Shape[2])":        op.Transpose{Shape: [4]uint32{2, 2}}.Command(),
		"(Params[0] is Axes)":    op.Transpose{Shape: [4]uint32{2, 2, 2, 2}, Axes: [4]uint32{16, 0, 2, 3}}.Command(),
		"(Params[0] is Func)":    op.Unary{Dst: y, X: x, Rows: 1, Cols: 1, Func: "max"}.Command(),
		"unknown flags":          op.Gemm{Activation: "tanh"}.Command(),
		"op.SubmitAll divides":   op.Gemm{Dst: y, A: x, B: x, M: 4096, N: 4096, K: 4096}.Command(),
		"load its constants":     expression(long),
		"deeper operand first":   expression(deep),
		"needs the unary kernel": expression(op.LoadA(0).Apply(op.UnaryClip)),
	} {
		if err := check(c); err == nil {
			t.Errorf("%+v was accepted, want %q", c, want)
		} else if got := op.Explain(err.Error()); !strings.Contains(got, want) || !strings.HasPrefix(got, err.Error()) {
			t.Errorf("got %q, want the device's message and %q", got, want)
		}
	}
}

func TestDefaultsOfOmittedFields(t *testing.T) {
	check := func(name string, c kernel.Command, first int, want ...uint32) {
		t.Helper()
		if got := c.Params[first:][:len(want)]; !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
	binary := op.Binary{Shape: [4]uint32{2, 3, 4, 5}}
	check("dense", binary.Command(), kernel.BinaryStridesA, 60, 20, 5, 1, 60, 20, 5, 1)
	binary.StridesA = [4]uint32{3: 2}
	binary.BroadcastB = [4]bool{2: true}
	check("strided and broadcast", binary.Command(), kernel.BinaryStridesA, 0, 0, 0, 2, 15, 5, 0, 1)
	binary.BroadcastB = [4]bool{true, true, true, true}
	check("scalar", binary.Command(), kernel.BinaryStridesB, 0, 0, 0, 0)

	gemm := op.Gemm{M: 2, N: 3, K: 5, Batch: 1}
	check("no batch", gemm.Command(), kernel.GemmBatchA, 0, 0)
	gemm.Batch = 2
	check("dense batch", gemm.Command(), kernel.GemmBatchA, 10, 15)
	gemm.LeadA, gemm.LeadB = 7, 8
	gemm.TransB = true
	check("padded batch", gemm.Command(), kernel.GemmBatchA, 14, 24)
	gemm.BroadcastB = true
	check("shared matrix", gemm.Command(), kernel.GemmBatchA, 14, 0)

	check("scale", op.SDPA{HeadDim: 16}.Command(), kernel.SDPAScale, math.Float32bits(0.25))
	check("betas", op.DeltaRule{Tokens: 3, Heads: 2}.Command(), kernel.DeltaRuleBetaIndex, 6)
}
