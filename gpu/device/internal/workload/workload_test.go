package workload

import (
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

// A backend trusts its commands, and no session checks these.
func TestCommandsAreValidAndFitASmallCard(t *testing.T) {
	for _, w := range All() {
		for _, c := range slices.Concat(w.Setup, w.Commands) {
			if _, err := kernel.Check(&c, func(b kernel.Buffer) uint64 { return w.Sizes[b-1] }); err != nil {
				t.Fatalf("%s: %v", w.Name, err)
			}
		}
		if w.Bytes() > 2<<30 {
			t.Errorf("%s needs %d bytes", w.Name, w.Bytes())
		}
	}
}

func TestEstimatesAreOnlyForTheirOwnCard(t *testing.T) {
	for model, want := range map[string]bool{
		"Tesla T4": true, "NVIDIA GeForce RTX 3060": true, "NVIDIA GeForce RTX 5090": true,
		"NVIDIA T400": false, "NVIDIA GeForce RTX 3060 Ti": false, "NVIDIA GeForce RTX 4090 Laptop GPU": false,
	} {
		for _, w := range All() {
			if got := w.EstimatedSeconds(model); (got > 0) != want {
				t.Errorf("%s on %s: got %g s", w.Name, model, got)
			}
		}
	}
}
