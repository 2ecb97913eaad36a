//go:build slow

package node_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

var mutatedPairs = flag.Int("mutated-pairs", 30, "number of pairs of fields that TestEveryMutatedClaim changes")

// Slow: Each mutation starts three providers.
func TestEveryMutatedClaim(t *testing.T) {
	const perMesh = 40
	rng := rand.New(rand.NewPCG(2, 2))
	var list []mutation
	for _, path := range claimedFields(reflect.TypeFor[statement](), "") {
		list = append(list, mutation{[]string{path}, rng.Uint64()})
	}
	t.Logf("%d fields and %d pairs", len(list), *mutatedPairs)
	list = append(list, randomPairs(*mutatedPairs, rng)...)
	for part := range slices.Chunk(list, perMesh) {
		t.Run(fmt.Sprint("from ", part[0].paths), func(t *testing.T) { testMutations(t, part) })
	}
}

// Slow: it simulates a whole mesh.
func TestMutatedClaimsEarnNothing(t *testing.T) {
	testMutations(t, randomPairs(3, rand.New(rand.NewPCG(1, 1))))
}
