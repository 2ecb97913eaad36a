//go:build slow

package cuda_test

import (
	"flag"
	"os"
	"testing"

	"idlemesh/gpu/device/internal/custom/trial"
)

var (
	firstSeed  = flag.Uint64("seed", 0, "seed of the first generated own kernel")
	ownKernels = flag.Uint64("kernels", 100, "number of generated own kernels")
)

func TestOwnKernelsGiveTheInterpretersBytes(t *testing.T) {
	in := newInterpreter(t)
	if err := trial.Check(in.open(t), *firstSeed, *ownKernels); err != nil {
		log, _ := os.ReadFile(in.log)
		t.Errorf("%v\n%s", err, log[max(len(log)-500, 0):])
	}
}
