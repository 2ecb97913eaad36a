package fitting

import (
	"testing"

	"idlemesh/gpu/kernel"
)

// A job that has asked for int8 computes in float32 without the guard, so its metered work is no price of int8.
func TestJobThatWasDeniedInt8HasOnePrice(t *testing.T) {
	products := NewProducts(kernel.Int8Precision, 1<<30, kernel.Cost{FLOP: 1 << 30}, 0)
	for version, hasTwo := range map[kernel.Version]bool{kernel.ArrayVersion: false, kernel.GuardedVersion: true} {
		inFloat32, inInt8 := products.Work(kernel.Reference{FLOPS: 1e12, Kernels: version}, 1<<30)
		if hasTwo != (inFloat32 != inInt8) {
			t.Errorf("version %v: got %d and %d", version, inFloat32, inInt8)
		}
	}
}
