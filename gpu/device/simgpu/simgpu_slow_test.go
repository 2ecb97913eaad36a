//go:build slow

package simgpu_test

import (
	"testing"

	"idlemesh/gpu/device/internal/kerneltest"
	"idlemesh/gpu/device/simgpu"
)

// Slow: it runs every kernel's cases, as the CPU's own test does.
func TestConformance(t *testing.T) {
	b, err := simgpu.New("rtx4090")
	if err != nil {
		t.Fatal(err)
	}
	kerneltest.Run(t, b)
}
