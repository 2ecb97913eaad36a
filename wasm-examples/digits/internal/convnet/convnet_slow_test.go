//go:build slow

package convnet_test

import (
	"testing"

	"idlemesh/wasm-examples/digits/internal/convnet"
	"idlemesh/wasm-examples/digits/internal/samples"
)

func train(t *testing.T, s samples.Set, steps int) convnet.Result {
	t.Helper()
	first, last := 0.0, 0.0
	r, err := convnet.Train(session(t, 0), s, steps, 1, func(done int, loss float64) {
		if done == 1 {
			first = loss
		}
		last = loss
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("after %d steps the loss went from %.3f to %.3f; %.1f %% are right", steps, first, last, 100*r.Accuracy())
	return r
}

// Slow: It trains the network.
func TestReadsDigits(t *testing.T) {
	s := samples.Draw(3000, 5)
	r := train(t, s, 200)
	if r.Accuracy() < 0.8 || r.Asked != 500 {
		t.Errorf("%d of %d are right", r.Right, r.Asked)
	}
	wrong := 0
	for _, row := range r.Mistaken {
		for _, n := range row {
			wrong += n
		}
	}
	if wrong != r.Asked-r.Right {
		t.Errorf("%d mistakes are counted, want %d", wrong, r.Asked-r.Right)
	}
}
