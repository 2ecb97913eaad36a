//go:build slow && linux && cgo

package cuda_test

import (
	"fmt"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cuda"
	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/internal/tasktest"
)

// The seed 0 runs everything as late as CUDA allows, and the others run ahead at random. See testdata/streams.h.
//
// Slow: it loads the fake driver, for which PoCL compiles kernels.
func TestConcurrentTasks(t *testing.T) {
	openGPU(t, healthyGPU)
	suite, err := tasktest.New()
	if err != nil {
		t.Fatal(err)
	}
	lib := driver(t, oldDriver)
	for seed := range 3 {
		t.Setenv("FAKE_CUDA_SEED", fmt.Sprint(seed))
		b, err := cuda.OpenLibrary(lib, healthyGPU)
		if err != nil {
			t.Fatal(err)
		}
		b.UseFastKernels(false)
		b.Force(simt.Graphs)
		d := device.New(b, 0)
		b.OnLost(func(err error) { t.Errorf("seed %d: %v", seed, err) })
		if err := suite.Run(d); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
		if b.Graphs() == 0 {
			t.Errorf("seed %d: no task has used a graph", seed)
		}
		if err := d.Close(); err != nil || t.Failed() { // The driver's errors are sticky.
			t.Fatalf("seed %d has failed; Close = %v", seed, err)
		}
	}
	b, _ := openLibrary(t, lib, healthyGPU)
	if leaked := fakeMemory - 256 - freeMemory(t, b); leaked != 0 {
		t.Errorf("the closed backends still hold %d bytes", leaked)
	}
}
