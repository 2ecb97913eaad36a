package transformer

import (
	"bytes"
	"math"
	"math/rand/v2"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/weights"
)

func adapt(t *testing.T, dev llm.InputDevice, file []byte, length int) *Network {
	t.Helper()
	f, err := gguf.Read(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	n, err := Adapt(Base{Device: dev, File: f}, length, 2, LoRAConfig{Rank: 2, Alpha: 4, Seed: 1})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func written(t *testing.T, m modeltest.Model) []byte {
	var b bytes.Buffer
	if err := m.Write(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func dequantized(t *testing.T, file []byte) []byte {
	f, err := gguf.Read(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	var parts []gguf.Part
	for name, x := range f.Tensors {
		values, err := f.Floats(x)
		if err != nil {
			t.Fatal(err)
		}
		parts = append(parts, gguf.Part{Name: name, Shape: x.Shape, Data: modeltest.Pack(gguf.F32, values)})
	}
	var b bytes.Buffer
	if err := gguf.Write(&b, f.Values, parts); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// TestQuantizedBaseGivesTheSameGradient compares with the same weights in F32. The vocabulary spans three tiles, and
// the first tokens are a prompt. Quantised weights round the activations to 8 bits, which explains their tolerance.
func TestQuantizedBaseGivesTheSameGradient(t *testing.T) {
	seqs := batch(rand.New(rand.NewPCG(1, 2)), 1, 12)
	seqs[0].Next[0], seqs[0].Next[1], seqs[0].Next[11] = -1, -1, 2400
	gradient := func(file []byte) []float32 {
		n := adapt(t, modeltest.NewDevice(t, file), file, 12)
		if _, err := n.load(seqs); err != nil {
			t.Fatal(err)
		}
		n.forward(0, 12)
		n.backward(0, 12, 1)
		if err := n.submit(); err != nil {
			t.Fatal(err)
		}
		grads, size := n.params.Gradients()
		return numbers(t, n, grads, uint64(size))
	}
	for typ, tolerance := range map[gguf.Type]float64{gguf.F16: 1e-4, gguf.BF16: 1e-4, gguf.Q8: 0.05, gguf.Q4K: 0.05} {
		m := modeltest.Small("qwen3", typ)
		m.Vocab = 2500
		file := written(t, m)
		got, difference, norm := gradient(file), 0.0, 0.0
		for i, want := range gradient(dequantized(t, file)) {
			difference, norm = math.Hypot(difference, float64(got[i]-want)), math.Hypot(norm, float64(want))
		}
		if !(difference/norm < tolerance) {
			t.Errorf("%v: the gradients differ by %.2g of their norm", typ, difference/norm)
		}
	}
}

// A dryDevice checks commands against the limits of a device and adds up allocations, but computes nothing.
type dryDevice struct{ allocated uint64 }

func (d *dryDevice) Alloc(size uint64) (kernel.Buffer, error) {
	d.allocated += size
	return kernel.Buffer(d.allocated / 4), nil
}

func (*dryDevice) FromInput(string, uint64, uint64) (kernel.Buffer, error) {
	return math.MaxUint32, nil
}
func (*dryDevice) Write(kernel.Buffer, uint64, []byte) error { return nil }
func (*dryDevice) Read(kernel.Buffer, uint64, []byte) error  { return nil }

func (*dryDevice) Submit(cmds []kernel.Command) (kernel.Event, error) {
	checker := kernel.Checker{Size: func(kernel.Buffer) uint64 { return math.MaxInt64 }}
	_, _, err := checker.List(cmds, kernel.Reference{})
	return 0, err
}

// TestLlama3FitsTheDeviceLimits records a step on 1,024 tokens with the shapes of Llama 3 8B in Q4_K.
func TestLlama3FitsTheDeviceLimits(t *testing.T) {
	const dim, hidden, vocab, length = 4096, 14336, 128256, 1024
	small := written(t, modeltest.Small("llama", gguf.Q4K))
	f, err := gguf.Read(bytes.NewReader(small), int64(len(small)))
	if err != nil {
		t.Fatal(err)
	}
	for key, n := range map[string]int64{
		"embedding_length": dim, "feed_forward_length": hidden, "attention.head_count": 32,
		"attention.head_count_kv": 1, "attention.key_length": 128,
	} {
		f.Values["llama."+key] = n
	}
	for name, x := range f.Tensors {
		for i, d := range x.Shape {
			x.Shape[i] = map[uint64]uint64{128: 128, 256: dim, 512: hidden}[d]
		}
		if name == "token_embd.weight" || name == "output.weight" {
			x.Shape[1] = vocab
		}
	}
	var dev dryDevice
	n, err := Adapt(Base{Device: &dev, File: f}, length, 1, LoRAConfig{Rank: 8, Alpha: 16})
	if err == nil {
		_, err = n.Learn([]Sequence{{make([]int32, length), make([]int32, length)}}, weights.AdamW{})
	}
	// The embedding alone would take 2 GB in float32.
	if err != nil || dev.allocated > 1600<<20 {
		t.Errorf("%d MiB allocated, %v", dev.allocated>>20, err)
	}
}
