package cpu

import (
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
)

func TestBackendFallsBackAndSaysSo(t *testing.T) {
	if !hasSIMD() {
		t.Skip("no SIMD kernels are available for this CPU")
	}
	entry := &kernelsByType[kernel.Q4K]
	unpack, original := entry.unpack, selected
	defer func() { entry.unpack, selected = unpack, original }()
	entry.unpack = func(k int, b *byte, to *float32) { // All instruction sets share this kernel.
		unpack(k, b, to)
		*to = 0
	}
	s := selectFrom(supportedSets())
	selected = func() selection { return s }

	b := New(0)
	defer b.Close()
	if b.simd || len(b.Rejected()) != len(supportedSets()) {
		t.Errorf("the backend uses %+v, and rejects %v", b.features, b.Rejected())
	}
	for _, c := range b.Rejected() {
		if !c.Wrong || !strings.Contains(c.Reason, "Q4_K") {
			t.Errorf("got %+v, want a wrong result for Q4_K", c)
		}
	}
	if how := How(); !strings.HasPrefix(how, "in plain Go") || !strings.HasSuffix(how, "AVX2 failed the self-test") {
		t.Errorf("the kernels run %q", how)
	}
}
