package transformer

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/lora"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/weights"
)

// fromPEFT returns a network with the adapter that peft has saved for a tiny model, and peft's gradient.
func fromPEFT(t *testing.T, family string, length int) (n *Network, gradient []float32) {
	n = adapt(t, modeltest.Converted(t, family), kernel.LatestVersion, length, 2)
	files := modeltest.Adapter(t, family)
	read := func(name string) map[string]lora.Tensor {
		a, err := n.AdapterLayout().ReadPEFT(bytes.NewReader(files[name]), bytes.NewReader(files[lora.PEFTConfig]))
		if err != nil {
			t.Fatal(err)
		}
		return a.Tensors
	}
	values, gradients := read("adapter_model.safetensors"), read("gradient.safetensors")
	if len(values) != len(n.params.Tensors) {
		t.Fatalf("peft trains %d tensors, and the network %d", len(values), len(n.params.Tensors))
	}
	for _, x := range n.params.Tensors {
		g := make([]float32, x.Size())
		_, err := binary.Decode(gradients[x.Name].Data, binary.LittleEndian, g)
		if err == nil {
			err = n.params.Write(x, 0, values[x.Name].Data)
		}
		gradient = append(gradient, g...)
		if err != nil {
			t.Fatal(x.Name, err)
		}
	}
	return n, gradient
}

// The batch is one padded bucket whose first tokens are a prompt, as in modeltest/testdata/adapters.py.
func TestGradientAndTenStepsMatchPEFT(t *testing.T) {
	for _, family := range modeltest.Repositories() {
		t.Run(family, func(t *testing.T) {
			want := modeltest.Expected(t, modeltest.Adapter(t, family))
			var seqs []Sequence
			for _, ids := range [][]int32{want.IDs, want.IDs[1:]} {
				seqs = append(seqs, Sequence{ids[:len(ids)-1], append([]int32{-1, -1}, ids[3:]...)})
			}
			n, wantGradient := fromPEFT(t, family, len(want.IDs))
			loss, err := n.Loss(seqs)
			gradient := gradientOf(t, n, seqs)
			d := distance(gradient, wantGradient)
			if err != nil || !(math.Abs(loss-want.Loss) < 1e-5 && d < 1e-4) {
				t.Errorf("the loss is off by %.1g and the gradient by %.1g, want 1e-5 and 1e-4: %v", loss-want.Loss, d, err)
			}

			n, _ = fromPEFT(t, family, len(want.IDs))
			n.recomputed = n.Layers
			if !slices.Equal(gradientOf(t, n, seqs), gradient) {
				t.Error("recomputation changes the gradient")
			}

			n, _ = fromPEFT(t, family, len(want.IDs))
			worst := 0.0
			for _, wantLoss := range want.Losses {
				loss, err := n.Learn(seqs, weights.AdamW{Rate: 0.001, Decay: 0.01, Clip: 1})
				if err != nil {
					t.Fatal(err)
				}
				worst = max(worst, math.Abs(loss-wantLoss))
			}
			t.Logf("the gradient is off by %.1g, and the losses by up to %.1g", d, worst)
			if n.Steps != 10 || !(worst < 1e-4) {
				t.Errorf("want ten losses within 1e-4, and have %d", n.Steps)
			}
		})
	}
}

// A soft cap far above the scores changes nothing, but takes the path with masks. The lengths span several tiles.
func TestMaskedAttentionMatchesTheKernel(t *testing.T) {
	m := modeltest.Model{Family: "llama", Dim: 32, Hidden: 32, Layers: 1, Heads: 2, KVHeads: 1, Head: 16, Vocab: 260}
	seqs := ofLengths(300, 290, 129, 1)
	want := gradientOf(t, adapt(t, written(t, m), 0, 300, 4), seqs)
	m.Values = map[string]any{".attn_logit_softcapping": 1e5}
	if d := distance(gradientOf(t, adapt(t, written(t, m), 0, 300, 4), seqs), want); !(d < 1e-5) {
		t.Errorf("the gradients differ by %.2g of their norm", d)
	}
}

func TestMaskedAttentionFitsTheDeviceLimits(t *testing.T) {
	for _, length := range []int{8192, 65536} {
		f := llama3(t, 2)
		f.Values["llama.context_length"], f.Values["llama.attn_logit_softcapping"] = int64(length), 50.0
		f.Values["llama.attention.sliding_window"] = int64(4096)
		f.Values["llama.attention.sliding_window_pattern"] = int64(2)
		n, err := Adapt(Base{Device: &dryDevice{}, File: f, Kernels: kernel.LatestVersion}, length, 1, LoRAConfig{Rank: 1})
		if err != nil {
			t.Fatal(err)
		}
		tokens := slices.Repeat([]int32{1}, length)
		passes, _, err := n.load([]Sequence{{tokens, tokens}})
		if err == nil {
			err = n.runAll(passes, 1)
		}
		if err != nil {
			t.Errorf("%d tokens: %v", length, err)
		}
	}
}

func TestOlderKernelsAreRefusedWithTheLevelNeeded(t *testing.T) {
	needs := map[string]string{"mixtral": "version 7", "gpt_oss": "version 7", "qwen3_5_text": "version 6"}
	for family, want := range needs {
		_, err := adapt(t, modeltest.Converted(t, family), kernel.BaseVersion, 8, 1).Loss(ofLengths(8))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", family, err, want)
		}
	}
}
