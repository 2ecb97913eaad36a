package transformer

import (
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// A countingDevice counts the commands of each kernel.
type countingDevice struct {
	modeltest.Device
	counts map[kernel.Op]int
}

func (d countingDevice) Submit(cmds []kernel.Command) (kernel.Event, error) {
	for _, c := range cmds {
		d.counts[c.Op]++
	}
	return d.Device.Submit(cmds)
}

func adaptInInt8(t *testing.T, file []byte, v kernel.Version, length int) (*Network, map[kernel.Op]int) {
	t.Helper()
	dev := countingDevice{modeltest.NewDevice(t, file), map[kernel.Op]int{}}
	base := Base{Device: dev, File: header(t, file), Kernels: v, Precision: kernel.Int8Precision}
	n, err := Adapt(base, length, 1, LoRAConfig{Rank: 2, Alpha: 4, Seed: 1})
	if err == nil {
		err = n.params.Init(3, 0.5, 0.01)
	}
	if err != nil {
		t.Fatal(err)
	}
	return n, dev.counts
}

// The tolerance is that of quantized weights, which also round activations to 8 bits.
func TestInt8GivesNearlyTheSameGradient(t *testing.T) {
	const length, tolerance = 130, 0.05
	// Two layers have seven products each, and the head has one. The input of the first three needs no gradient.
	const products = 15 + 12
	seqs := ofLengths(length)
	for i, next := range seqs[0].Next { // The head's product is large only if enough tokens have a target.
		seqs[0].Next[i] = max(next, 0)
	}
	for _, typ := range []gguf.Type{gguf.F32, gguf.BF16, gguf.Q4K} {
		file := written(t, modeltest.Small("qwen3", typ))
		n, counts := adaptInInt8(t, file, kernel.LatestVersion, length)
		got, want := gradientOf(t, n, seqs), gradientOf(t, adapt(t, file, kernel.LatestVersion, length, 1), seqs)
		d := distance(got, want)
		t.Logf("%v: the gradients differ by %.2g of their norm", typ, d)
		if !(d < tolerance) || counts[kernel.GemmRotated] != products {
			t.Errorf("%v: %d products in int8, want %d and a difference below %v",
				typ, counts[kernel.GemmRotated], products, tolerance)
		}
		n, _ = adaptInInt8(t, file, kernel.LatestVersion, length)
		if err := n.reserve(1); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(gradientOf(t, n, seqs), got) || n.recomputed != 1 {
			t.Errorf("%v: recomputing %d layers gives other gradients", typ, n.recomputed)
		}
	}
}

func TestInt8LeavesAShortPassInFloat32(t *testing.T) {
	const length = 127
	file, seqs := written(t, modeltest.Small("qwen3", gguf.BF16)), ofLengths(length)
	n, counts := adaptInInt8(t, file, kernel.LatestVersion, length)
	d := distance(gradientOf(t, n, seqs), gradientOf(t, adapt(t, file, kernel.LatestVersion, length, 1), seqs))
	if !(d < 1e-4) || counts[kernel.GemmRotated] != 0 {
		t.Errorf("%d products in int8, and the gradients differ by %.2g of their norm", counts[kernel.GemmRotated], d)
	}
}

func TestInt8AttendsWithinEachPaddedSequence(t *testing.T) {
	file, seqs := written(t, modeltest.Small("qwen3", gguf.F32)), ofLengths(30, 28, 27)
	want := gradientOf(t, adapt(t, file, kernel.LatestVersion, 30, len(seqs)), seqs)
	n := adapt(t, file, kernel.LatestVersion, 30, len(seqs))
	n.tape.Precision = kernel.Int8Precision // The products are too small for int8, but attention uses sdpa.
	if d := distance(gradientOf(t, n, seqs), want); !(d > 0 && d < 1e-4) {
		t.Errorf("the gradients differ by %.2g of their norm", d)
	}
}

func TestInt8NeedsVersion7(t *testing.T) {
	n, _ := adaptInInt8(t, written(t, modeltest.Small("qwen3", gguf.BF16)), 6, 4)
	if _, err := n.Loss(ofLengths(4)); err == nil || !strings.Contains(err.Error(), "int8 needs version 7") {
		t.Errorf("got %v", err)
	}
}
