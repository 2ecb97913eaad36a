//go:build slow

package opencl

import (
	"flag"
	"testing"

	"idlemesh/gpu/device/internal/custom/trial"
)

var (
	firstSeed  = flag.Uint64("seed", 0, "seed of the first generated own kernel")
	ownKernels = flag.Uint64("kernels", 10, "number of generated own kernels")
)

func TestOwnKernelsGiveTheInterpretersBytes(t *testing.T) {
	if err := trial.Check(openDevice(t), *firstSeed, *ownKernels); err != nil {
		t.Error(err)
	}
}
