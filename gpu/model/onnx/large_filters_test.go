package onnx_test

import (
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
)

// TestFiltersBeyondTheWinogradBudgetGiveTheSameBits has room for the transform of only one of two equal filters.
func TestFiltersBeyondTheWinogradBudgetGiveTheSameBits(t *testing.T) {
	const channels = 704
	kept := random("kept", channels, channels, 3, 3)
	other := kept
	other.Name = "other"
	s, d := open(t, floatGraph("a = Conv x kept; b = Conv x other; y = Sub a b", kept, other))
	got := floats(t, run(t, s, random("x", 1, channels, 18, 18))[0])
	isDirect := func(c kernel.Command) bool { return c.Op == kernel.Conv2D }
	if slices.Min(got) != 0 || slices.Max(got) != 0 || slices.ContainsFunc(d.commands, isDirect) || d.used > 140<<20 {
		t.Errorf("the results differ by %g to %g, with %d MiB", slices.Min(got), slices.Max(got), d.used>>20)
	}
}

func TestConvolutionOfALargeImageFitsTheLimitOfACommand(t *testing.T) {
	g := floatGraph("big = Expand x [1,128,1024,1024]; c = Conv big w b strides=[2,2]; y = ReduceMax c",
		random("w", 256, 128, 3, 3), random("b", 256))
	e, err := load(t, g).EstimateFor(onnx.Target{}, vector(1))
	if want := uint64(2 * 511 * 511 * 256 * 128 * 9); err != nil || e.Cost.FLOP < want || want < kernel.MaxFLOP {
		t.Errorf("got %d FLOP, want %d: %v", e.Cost.FLOP, want, err)
	}
}
