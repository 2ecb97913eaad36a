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

func TestUnoptimizedOwnKernelsGiveTheInterpretersBytes(t *testing.T) {
	b := openDevice(t)
	b.own.Optimizes = false
	for _, c := range []trial.Case{trial.Miscompiled(), trial.GenerateLaunch(*firstSeed, true)} {
		got, err := c.Run(b)
		if err != nil {
			t.Fatal(err)
		}
		if difference := got.Compare(c.Interpret()); difference != "" {
			t.Error(difference)
		}
	}
}
