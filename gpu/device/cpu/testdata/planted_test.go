package cpu

import (
	"slices"
	"testing"
)

// TestRewrittenAssembly adds this file to the package, with kernelNames. Each assembly kernel then sets its element of
// reached, and returns without doing its work if its element of planted is set.
var reached, planted [len(kernelNames)]bool

func TestErrorInAnyKernelCausesTheFallback(t *testing.T) {
	sets := supportedSets()
	var reachedBy [][len(kernelNames)]bool
	for i := range sets {
		clear(reached[:])
		if s := selectFrom(sets[i:]); len(s.rejected) > 0 {
			t.Fatal(s.rejected)
		}
		reachedBy = append(reachedBy, reached)
	}
	tested := 0
	for k, name := range kernelNames {
		first := slices.IndexFunc(reachedBy, func(r [len(kernelNames)]bool) bool { return r[k] })
		if first < 0 {
			t.Errorf("the self-test does not reach %s; add a command to selftest's cpuCommands", name)
			continue
		}
		next := first
		for next < len(sets) && reachedBy[next][k] {
			next++
		}
		var want instructionSet
		if next < len(sets) {
			want = sets[next]
		}
		planted[k] = true
		got := selectFrom(sets[first:])
		planted[k] = false
		if got.instructionSet != want || len(got.rejected) != next-first {
			t.Errorf("an error in %s selects %q and rejects %v, want %q", name, got.name, got.rejected, want.name)
		}
		tested++
	}
	t.Logf("planted an error in %d kernels of %d instruction sets", tested, len(sets))
}
