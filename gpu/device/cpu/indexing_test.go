package cpu

import (
	"math"
	"math/rand/v2"
	"testing"

	"idlemesh/gpu/kernel"
)

// positions returns n positions, of which a few are outside a table of the given size.
func positions(r *rand.Rand, n, size int) []int32 {
	ids := make([]int32, n)
	for i := range ids {
		ids[i] = int32(r.IntN(size+2) - 1)
	}
	return ids
}

func asWords(ids []int32) []float32 {
	words := make([]float32, len(ids))
	for i, id := range ids {
		words[i] = math.Float32frombits(uint32(id))
	}
	return words
}

func TestShortRowsAreGatheredWhole(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for n := 1; n <= maxShortRow; n++ {
		const count, size = 9001, 7
		ids, table := positions(r, count, size), numbers(r, size*n, false)
		c := kernel.Command{Op: kernel.GetRows, M: count, N: uint32(n), K: size, B: kernel.Operand{Type: kernel.I32}}
		expectBits(t, c, [4][]float32{make([]float32, count*n), table, asWords(ids)}, func(i int) float32 {
			if id := int(ids[i/n]); id >= 0 && id < size {
				return table[id*n+i%n]
			}
			return float32(math.NaN())
		})
	}
}
