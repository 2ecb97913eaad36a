package kernel_test

import (
	"cmp"
	"math"
	"testing"

	"idlemesh/gpu/kernel"
)

func TestMathSelectsGemmHalfForLargePlainProducts(t *testing.T) {
	type params = [10]uint32
	one, two := math.Float32bits(1), math.Float32bits(2)
	typed := func(t kernel.DType) kernel.Operand { return kernel.Operand{Type: t} }
	half := func(flags uint16, p params) *kernel.Command {
		return &kernel.Command{Op: kernel.GemmHalf, Flags: flags, Params: p}
	}
	for name, tc := range map[string]struct {
		c    kernel.Command
		want *kernel.Command // nil for an unchanged command
	}{
		"a gradient of weights": {
			kernel.Command{Op: kernel.Gemm, Flags: kernel.TransA, Params: params{200, 300, 400, kernel.GemmBeta: one}},
			half(kernel.TransA|kernel.AddTo, params{200, 300, 400})},
		"16-bit weights": {
			kernel.Command{Op: kernel.GemmGGUF, Flags: kernel.Chain, B: typed(kernel.BF16), Params: params{one}},
			half(kernel.TransB|kernel.AddTo, params{})},
		"a gradient through quantized weights": {
			kernel.Command{Op: kernel.GemmGGUFBack, Flags: kernel.Accumulate, B: typed(kernel.Q80), Params: params{200}},
			half(kernel.AddTo, params{200})},
		"quantized weights": {c: kernel.Command{Op: kernel.GemmGGUF, B: typed(kernel.Q80)}},
		"a batch":           {c: kernel.Command{Op: kernel.Gemm, L: 2}},
		"an activation":     {c: kernel.Command{Op: kernel.Gemm, Flags: kernel.FlagReLU}},
		"a factor":          {c: kernel.Command{Op: kernel.Gemm, Params: params{kernel.GemmAlpha: two}}},
		"a multiple of Dst": {c: kernel.Command{Op: kernel.Gemm, Params: params{kernel.GemmBeta: two}}},
		"a thin product":    {c: kernel.Command{Op: kernel.Gemm, N: 16}},
		"attention":         {c: kernel.Command{Op: kernel.Attention}},
	} {
		c := tc.c
		c.M, c.N, c.K = 128, cmp.Or(c.N, 160), 192
		want := c
		if tc.want != nil {
			want.Op, want.Flags, want.Params = tc.want.Op, tc.want.Flags, tc.want.Params
		}
		for setting, want := range map[string]kernel.Command{"exact": c, "fast": want, "f16": want} {
			var m kernel.Math
			if err := m.Set(setting); err != nil || m.String() != setting {
				t.Fatalf("Set(%q) gives %v, %v", setting, m, err)
			}
			cmds := []kernel.Command{c}
			if got := m.Relax(cmds)[0]; got != want || cmds[0] != c {
				t.Errorf("%s with %s: got %+v, want %+v", name, setting, got, want)
			}
		}
	}
	if new(kernel.Math).Set("fp16") == nil {
		t.Error("an unknown setting is accepted")
	}
}
