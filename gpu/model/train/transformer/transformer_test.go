package transformer

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/weights"
)

var small = llm.Config{
	Dim: 24, Hidden: 40, Layers: 2, Heads: 4, KVHeads: 2, Head: 6, Vocab: 30, Context: 16, Epsilon: 1e-5, Base: 100,
}

func batch(r *rand.Rand, n, length int) []Sequence {
	var all []Sequence
	for i := range n {
		s := Sequence{make([]int32, length-i), make([]int32, length-i)}
		for j := range s.Tokens {
			s.Tokens[j], s.Next[j] = r.Int32N(30), r.Int32N(31)-1
		}
		all = append(all, s)
	}
	return all
}

func numbers(t *testing.T, n *Network, o kernel.Operand, count uint64) []float32 {
	t.Helper()
	p, v := make([]byte, 4*count), make([]float32, count)
	if err := n.dev.Read(o.Buffer, o.Offset, p); err != nil {
		t.Fatal(err)
	}
	binary.Decode(p, binary.LittleEndian, v)
	return v
}

// TestGradients compares the gradient of every tensor with finite differences.
func TestGradients(t *testing.T) {
	n, err := New(modeltest.NewDevice(t, nil), small, 12, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	checkGradients(t, n)
}

// TestLoRAGradients checks the gradients of adapters for each supported architecture.
func TestLoRAGradients(t *testing.T) {
	for _, family := range []string{"llama", "qwen2", "qwen3"} {
		t.Run(family, func(t *testing.T) {
			file := base(t, family)
			f, err := gguf.Read(bytes.NewReader(file), int64(len(file)))
			if err != nil {
				t.Fatal(err)
			}
			n, err := Adapt(Base{Device: modeltest.NewDevice(t, file), File: f}, 12, 2,
				LoRAConfig{Rank: 3, Alpha: 6, Seed: 2})
			if err != nil {
				t.Fatal(err)
			}
			// Randomize the adapter, because each B matrix starts at zero, which would give each A matrix a zero
			// gradient.
			if err := n.params.Init(3, 0.5, 0.1); err != nil {
				t.Fatal(err)
			}
			checkGradients(t, n)
		})
	}
}

// base returns a GGUF model of the given architecture.
func base(t *testing.T, family string) []byte {
	n, err := New(modeltest.NewDevice(t, nil), small, 12, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	parts, err := n.Parts(false)
	if err != nil {
		t.Fatal(err)
	}
	more := func(name string, size int) {
		v := make([]float32, size)
		for i := range v {
			v[i] = 1 + 0.1*float32(i%5)
		}
		p, _ := binary.Append(nil, binary.LittleEndian, v)
		parts = append(parts, gguf.Part{Name: name, Shape: []uint64{uint64(size)}, Data: p})
	}
	for l := range small.Layers {
		at := fmt.Sprintf("blk.%d.attn_", l)
		switch family {
		case "qwen2":
			more(at+"q.bias", 24)
			more(at+"k.bias", 12)
			more(at+"v.bias", 12)
		case "qwen3":
			more(at+"q_norm.weight", 6)
			more(at+"k_norm.weight", 6)
		}
	}
	values := map[string]any{}
	for name, v := range n.Values() {
		values[strings.Replace(name, "llama.", family+".", 1)] = v
	}
	values["general.architecture"] = family
	var b bytes.Buffer
	if err := gguf.Write(&b, values, parts); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// gradientOf accumulates the gradients of a batch's mean loss, and returns all gradients so far.
func gradientOf(t *testing.T, n *Network, seqs []Sequence) []float32 {
	t.Helper()
	passes, count, err := n.load(seqs)
	if err == nil {
		err = n.runAll(passes, 1/float64(count))
	}
	if err != nil {
		t.Fatal(err)
	}
	grads, size := n.params.Gradients()
	return numbers(t, n, grads, uint64(size))
}

func checkGradients(t *testing.T, n *Network) {
	t.Helper()
	seqs := batch(rand.New(rand.NewPCG(1, 2)), 2, 12)
	gradientOf(t, n, seqs)
	for _, p := range n.params.Tensors {
		checkGradient(t, n, p, seqs)
	}
}

func checkGradient(t *testing.T, n *Network, p weights.Tensor, seqs []Sequence) {
	t.Helper()
	w, size := n.params.Find(p.Name), p.Size()
	was, grad := numbers(t, n, w.Value, size), numbers(t, n, w.Slope, size)
	put := func(v []float32) {
		b, err := binary.Append(nil, binary.LittleEndian, v)
		if err == nil {
			err = n.params.Write(p, 0, b)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	square := 0.0
	for _, v := range grad {
		square += float64(v) * float64(v)
	}
	var losses [2]float64
	const step = 0.02
	for i, sign := range []float64{-1, 1} {
		moved := make([]float32, size)
		for j, v := range was {
			moved[j] = v + float32(sign*step*float64(grad[j])/math.Sqrt(square))
		}
		put(moved)
		var err error
		if losses[i], err = n.Loss(seqs); err != nil {
			t.Fatal(err)
		}
	}
	put(was)
	got, want := (losses[1]-losses[0])/(2*step), math.Sqrt(square)
	if !(math.Abs(got-want) < 0.02*want+1e-4) || want == 0 {
		t.Errorf("%s: the finite difference is %.5f, but the gradient norm is %.5f", p.Name, got, want)
	}
}

// TestLearns checks that the network memorizes a fixed batch.
func TestLearns(t *testing.T) {
	n, err := New(modeltest.NewDevice(t, nil), small, 12, 3, 1)
	if err != nil {
		t.Fatal(err)
	}
	seqs := batch(rand.New(rand.NewPCG(1, 2)), 3, 12)
	first, last := 0.0, 0.0
	for i := range 150 {
		loss, err := n.Learn(seqs, weights.AdamW{Rate: 0.01, Decay: 0.01, Clip: 1})
		if err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			first = loss
		}
		last = loss
	}
	if math.Abs(first-math.Log(30)) > 0.7 || last > 0.1 {
		t.Errorf("the loss went from %.3f to %.3f", first, last)
	}
}
