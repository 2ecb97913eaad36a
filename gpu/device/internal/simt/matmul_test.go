package simt

import (
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// OpenCL has only the plain kernels. Each work-group decodes the weights of its own columns once.
func TestPlainPrefillDecodesAWeightOnceFor64Rows(t *testing.T) {
	var name string
	p := Plan{GroupSize: LargeGroup, Function: func(n string) (uint64, error) { name = n; return 1, nil }}
	c := selftest.Linear(kernel.Q4K, kernel.Chain, 512, 4096, 4096)
	p.Add(&c, [4]uint64{})
	if groups := p.Launches[len(p.Launches)-1].Groups; name != "gemm_gguf_tiled" || groups != 512/64*4096/64 {
		t.Errorf("the matmul runs %d work-groups of %s, want 512 tiles", groups, name)
	}
}
