package cpu

import (
	"testing"

	"idlemesh/gpu/internal/selftest"
)

func hasSIMD() bool { return len(supportedSets()) > 0 }

// The fallback would hide a wrong kernel from every test that calls New.
func TestEveryInstructionSetReproducesTheGoldenVectors(t *testing.T) {
	for _, set := range append(supportedSets(), instructionSet{name: "plain Go"}) {
		t.Run(set.name, func(t *testing.T) {
			b := newBackend(0, set.features)
			defer b.Close()
			err := selftest.VerifyCPU(b, selftest.Ordinary, selftest.Tiny, selftest.Zeros, selftest.Special)
			if err == nil && set.simd {
				err = selftest.Verify(b)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
}

// BenchmarkSelfTest measures what the self-test adds to the start of a process.
func BenchmarkSelfTest(b *testing.B) {
	for b.Loop() {
		selectFrom(supportedSets())
	}
}
