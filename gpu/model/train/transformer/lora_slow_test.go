//go:build slow

package transformer

import (
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// TestQuantizedBaseGivesTheSameGradient compares with the same weights in F32. The vocabulary spans several chains, and
// the first tokens are a prompt. Quantised weights round the activations to 8 bits, which explains their tolerance.
//
// Slow: it computes each gradient twice.
func TestQuantizedBaseGivesTheSameGradient(t *testing.T) {
	seqs := batch(rand.New(rand.NewPCG(1, 2)), 1, 12)
	seqs[0].Next[0], seqs[0].Next[1], seqs[0].Next[11] = -1, -1, 2400
	gradient := func(file []byte) []float32 {
		return gradientOf(t, adapt(t, file, kernel.LatestVersion, 12, 2), seqs)
	}
	for typ, tolerance := range map[gguf.Type]float64{gguf.F16: 1e-4, gguf.BF16: 1e-4, gguf.Q8: 0.05, gguf.Q4K: 0.05} {
		dense, mixture := modeltest.Small("qwen3", typ), modeltest.Small("qwen3moe", typ)
		// Every expert is active, so that rounding cannot change a token's experts.
		dense.Vocab, mixture.Vocab, mixture.Experts = 2500, 2500, 2
		for _, m := range []modeltest.Model{dense, mixture} {
			file := written(t, m)
			if d := distance(gradient(file), gradient(dequantized(t, file))); !(d < tolerance) {
				t.Errorf("%s in %v: the gradients differ by %.2g of their norm", m.Family, typ, d)
			}
		}
	}
}

// The batch has two passes. The loss of a pair follows from the losses of its replies with and without the adapter.
//
// Slow: it runs many passes of a model.
func TestPreferenceLossAndItsGradient(t *testing.T) {
	const beta, length = 0.25, 300
	file, seqs := base(t, "qwen3"), ofLengths(300, 290, 5, 9, 280, 299)
	b := Base{Device: modeltest.NewDevice(t, file), File: header(t, file)}
	n, err := AdaptToPreferences(b, length, 3, LoRAConfig{Rank: 2, Alpha: 4}, beta)
	if err != nil {
		t.Fatal(err)
	}
	if loss, err := n.Loss(seqs); err != nil || math.Abs(loss-math.Ln2) > 1e-6 {
		t.Errorf("a new adapter has the loss %v, want log 2: %v", loss, err)
	}
	policy, reference := adapt(t, file, 0, length, 1), adapt(t, file, 0, length, 1)
	if err := errors.Join(n.params.Init(3, 0.5, 0.01), reference.params.Init(3, 0.5, 0)); err != nil {
		t.Fatal(err)
	}
	logRatio := func(s Sequence) float64 {
		with, err1 := policy.Loss([]Sequence{s})
		without, err2 := reference.Loss([]Sequence{s})
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		return (without - with) * float64(s.Targets())
	}
	want := 0.0
	for pair := range slices.Chunk(seqs, 2) {
		odds := math.Exp(beta * (logRatio(pair[0]) - logRatio(pair[1])))
		want += math.Log1p(1/odds) / 3
		for i, sign := range []float64{1, -1} {
			passes, _, err := policy.load(pair[i : i+1])
			if err := errors.Join(err, policy.runAll(passes, sign*beta/(1+odds)/3)); err != nil {
				t.Fatal(err)
			}
		}
	}
	grads, size := policy.params.Gradients()
	loss, err := n.Loss(seqs)
	d := distance(gradientOf(t, n, seqs), numbers(t, policy, grads, uint64(size)))
	if err != nil || !(math.Abs(loss-want) < 1e-4 && d < 1e-4) {
		t.Errorf("the loss is %v, want %v, and the gradient is off by %.2g: %v", loss, want, d, err)
	}
	if _, err := n.Loss(seqs[:3]); err == nil {
		t.Error("a batch with half a pair was accepted")
	}
}

// The lengths give one pass with a padded bucket, and another with four buckets.
//
// Slow: it runs many passes of a model.
func TestBatchGivesTheSumOfItsSequences(t *testing.T) {
	file, seqs := base(t, "qwen3"), ofLengths(5, 270, 300, 200, 290, 100, 1)
	seqs[6].Next[0] = -1
	together, apart := adapt(t, file, 0, 300, len(seqs)), adapt(t, file, 0, 300, 1)
	passes, count, err := together.load(seqs)
	if err != nil || len(passes) != 2 || passes[0].buckets[0].Sequences != 3 || len(passes[1].buckets) != 4 {
		t.Fatalf("the passes are %+v, %v", passes, err)
	}
	for i := range seqs {
		passes, _, err := apart.load(seqs[i : i+1])
		if err == nil {
			err = apart.runAll(passes, 1/float64(count))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	grads, size := apart.params.Gradients()
	if d := distance(gradientOf(t, together, seqs), numbers(t, apart, grads, uint64(size))); !(d < 1e-5) {
		t.Errorf("the gradients differ by %.2g of their norm", d)
	}
}
