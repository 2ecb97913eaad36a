package profile

import (
	"slices"
	"strings"
	"testing"
)

func TestAddMergesKernelsByName(t *testing.T) {
	sum := Run{Stalls: 1, Kernels: []Kernel{{"a", 1, 2, 3, 4, 5, 7}}}
	sum.Add(Run{Stalls: 2, Kernels: []Kernel{{Name: "b"}, {"a", 1, 2, 3, 4, 5, 6}}})
	if sum.Stalls != 3 || !slices.Equal(sum.Kernels, []Kernel{{"a", 2, 4, 6, 8, 10, 7}, {Name: "b"}}) {
		t.Errorf("got %+v", sum)
	}
}

func TestLimits(t *testing.T) {
	for i, kernels := range [][]Kernel{make([]Kernel, MaxKernels+1), {{Name: strings.Repeat("x", 65)}}} {
		if r := (Run{Kernels: kernels}); r.WithinLimits() {
			t.Errorf("profile %d is accepted", i)
		}
	}
}
