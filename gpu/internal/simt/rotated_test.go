package simt

import (
	"slices"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

func TestRotatedOperandsAreQuantizedOnceIfTheyFit(t *testing.T) {
	const floats, weights = "rotate_floats", "rotate_weights"
	rotated := func(flags uint16, m, n, k uint32) kernel.Command {
		c := selftest.Rotated(kernel.Q80, flags, m, n, k)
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

func TestRotatedPanelsStayWithinTheScratchBudget(t *testing.T) {
	for c := range extremes(kernel.GemmRotated) {
		p := Plan{GroupSize: LargeGroup, Function: func(string) (uint64, error) { return 1, nil }}
		p.Add(&c, [4]uint64{})
		if size := p.ScratchSize(0); size > keptScratch {
			t.Errorf("%s needs %d bytes", selftest.Describe(c), size)
		}
	}
}
