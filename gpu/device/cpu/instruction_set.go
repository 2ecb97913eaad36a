package cpu

import (
	"slices"
	"sync"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// features selects the assembly kernels that run. The zero value means plain Go.
type features struct {
	simd    bool // use the AVX2 or NEON kernels
	avx512  bool // also use the AVX-512 kernels
	vnni    bool // also use the int8 dot products of AVX-512 VNNI
	avxVNNI bool // use the 256-bit int8 dot products of AVX-VNNI, instead of AVX-512
}

// An instructionSet is a combination of features that passes or fails the self-test as a whole.
type instructionSet struct {
	name string
	how  string // see How
	features
}

// A selection is the best instruction set that has passed the self-test, and the better ones that have failed it.
type selection struct {
	instructionSet
	rejected []kernel.Choice
}

// selected runs the self-test once in each process, so that no result comes from an untested assembly kernel.
var selected = sync.OnceValue(func() selection { return selectFrom(supportedSets()) })

// selectFrom returns the first of the sets that reproduces the golden vectors, or else plain Go.
func selectFrom(sets []instructionSet) (s selection) {
	for _, set := range sets {
		b := newBackend(0, set.features)
		err := selftest.VerifyCPU(b, selftest.Ordinary)
		b.Close()
		if err == nil {
			s.instructionSet = set
			break
		}
		s.rejected = append(s.rejected, kernel.Choice{Name: set.name, Wrong: true, Reason: err.Error()})
	}
	return s
}

// Rejected returns the instruction sets that this CPU has, but that are not used because they failed the self-test.
func (b *Backend) Rejected() []kernel.Choice { return slices.Clone(selected().rejected) }
