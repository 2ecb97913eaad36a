//go:build slow

package transformer

import (
	"math/rand/v2"
	"testing"

	"idlemesh/gpu/kernel"
)

// A job's device memory is that of its network before the first step, so no batch may need more.
//
// Slow: it runs many passes of a model.
func TestNoBatchNeedsMoreMemoryThanWasReserved(t *testing.T) {
	for _, tc := range []struct{ layers, batch, length int }{{4, 4, 256}, {4, 16, 100}, {4, 3, 700}, {8, 2, 8192}} {
		for _, beta := range []float64{0, 0.1} {
			var dev dryDevice
			base := Base{Device: &dev, File: llama3(t, tc.layers), Kernels: kernel.LatestVersion}
			n := &Network{length: tc.length, batch: 2 * tc.batch, lora: LoRAConfig{Rank: 1, Alpha: 1}, beta: beta}
			if _, err := base.adapt(n); err != nil {
				t.Fatal(err)
			}
			reserved, r := dev.bytes, rand.New(rand.NewPCG(1, 2))
			for range 400 / tc.layers {
				passes, _, err := n.load(randomBatch(r, n))
				for i := 0; i < len(passes) && err == nil; i++ {
					n.record(&passes[i], float64(min(1, r.IntN(5))))
					err = n.arena.Reserve(n.tape)
				}
				if err != nil || dev.bytes != reserved {
					t.Fatalf("%+v, beta %v: %d bytes have grown to %d: %v", tc, beta, reserved, dev.bytes, err)
				}
			}
		}
	}
}
