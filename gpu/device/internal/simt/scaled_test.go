package simt

import (
	"slices"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

func TestRotatedOperandsAreQuantizedOnceIfTheyFit(t *testing.T) {
	const floats, weights = "pack_floats", "pack_weights"
	rotated := func(flags uint16, m, n, k uint32) kernel.Command {
		c := selftest.Scaled(kernel.GemmRotated, kernel.Q80, flags|kernel.Unguarded, m, n, k)
		accept(&c)
		return c
	}
	layer := rotated(kernel.TransB, 2048, 4096, 4096)
	for name, tc := range map[string]struct {
		cmds []kernel.Command
		want []string
	}{
		"the same rows twice": {[]kernel.Command{layer, layer}, []string{floats, weights, mmaRotated, weights, mmaRotated}},
		"the rows and their transpose": {[]kernel.Command{rotated(0, 64, 64, 64), rotated(kernel.TransA, 64, 64, 64)},
			[]string{floats, weights, mmaRotated, floats, weights, mmaRotated}},
		"many columns": {[]kernel.Command{rotated(kernel.TransB, 64, 20_000, 4096)},
			[]string{floats, weights, mmaRotated, weights, mmaRotated}},
		"many rows": {[]kernel.Command{rotated(kernel.TransB, 10_000, 64, 4096)},
			[]string{floats, weights, mmaRotated, floats, mmaRotated}},
	} {
		if got, _, _ := plan(t, true, tc.cmds); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}

func TestPanelsStayWithinTheScratchBudget(t *testing.T) {
	for _, op := range []kernel.Op{kernel.GemmRotated, kernel.GemmHalf} {
		for c := range extremes(op) {
			p := Plan{GroupSize: LargeGroup, Function: func(string) (uint64, error) { return 1, nil }}
			p.Add(&c, [4]uint64{})
			if size := p.ScratchSize(0); size > keptScratch {
				t.Errorf("%s needs %d bytes", selftest.Describe(c), size)
			}
		}
	}
}

func TestOnlyTheKernelThatWroteAllOfAQuantizesIt(t *testing.T) {
	const side = 128
	x := kernel.Operand{Buffer: 9}
	norm := kernel.Command{Op: kernel.RMSNorm, M: side, N: side, Dst: x, A: x}
	ofHeads, ofSomeRows := norm, norm
	ofHeads.M, ofHeads.N = 2*side, side/2
	ofSomeRows.M = side / 2
	formula := kernel.Command{
		Op: kernel.Expression, M: 1, N: 1, K: side, L: side, Dst: x, A: x, Params: kernel.Load(0, 0).Params(),
	}
	other := formula
	other.Dst.Buffer, other.A.Buffer = 8, 8
	for name, tc := range map[string]struct {
		before []kernel.Command
		flags  uint16
		want   []string
	}{
		"a norm":          {[]kernel.Command{norm}, 0, []string{"rmsnorm_pack"}},
		"an expression":   {[]kernel.Command{formula}, 0, []string{"expression_pack"}},
		"the transpose":   {[]kernel.Command{norm}, kernel.TransA, []string{"rmsnorm", "pack_floats"}},
		"a norm of heads": {[]kernel.Command{ofHeads}, 0, []string{"rmsnorm", "pack_floats"}},
		"some rows":       {[]kernel.Command{ofSomeRows}, 0, []string{"rmsnorm", "pack_floats"}},
		"a batch":         {[]kernel.Command{other, formula}, 0, []string{"expression", "pack_floats"}},
	} {
		product := selftest.Scaled(kernel.GemmRotated, kernel.Q80, tc.flags|kernel.Unguarded, side, side, side)
		accept(&product)
		product.A = x
		got, _, _ := plan(t, true, append(tc.before, product))
		if want := append(tc.want, "pack_weights", mmaRotated); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestProductTakesOverOnlyAnAdapterWithTheSameResult(t *testing.T) {
	const packed = "pack_adapter"
	ofProduct := []string{
		"balance_terms", "pack_floats", "pack_weights", "drop_coarse", "list_coarse", mmaRotated, "gemm_coarse",
	}
	product := selftest.Scaled(kernel.GemmRotated, kernel.Q80, kernel.TransB|kernel.AddTo, 64, 512, 128)
	accept(&product)
	for name, tc := range map[string]struct {
		change func(adapter *kernel.Command)
		want   []string
	}{
		"the same":     {func(*kernel.Command) {}, []string{packed}},
		"another":      {func(c *kernel.Command) { c.Dst.Offset = 16 }, []string{gemmShallow}},
		"some rows":    {func(c *kernel.Command) { c.M = 63 }, []string{gemmShallow}},
		"a batch":      {func(c *kernel.Command) { c.L = 2 }, []string{gemmShallow}},
		"a bias":       {func(c *kernel.Command) { c.C.Buffer = 4 }, []string{gemmShallow}},
		"longer rows":  {func(c *kernel.Command) { c.Params[kernel.GemmLeadDst] = 516 }, []string{gemmShallow}},
		"a large rank": {func(c *kernel.Command) { c.K = 17 }, []string{"gemm"}},
	} {
		adapter := kernel.Command{Op: kernel.Gemm, M: 64, N: 512, K: 8}
		accept(&adapter)
		tc.change(&adapter)
		got, _, _ := plan(t, true, []kernel.Command{product, adapter, product})
		want := slices.Concat(ofProduct, tc.want, ofProduct)
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
