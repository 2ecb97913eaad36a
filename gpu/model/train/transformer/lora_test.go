package transformer

import (
	"bytes"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

func adapt(t *testing.T, file []byte, v kernel.Version, length, batch int) *Network {
	t.Helper()
	n, err := Adapt(Base{Device: modeltest.NewDevice(t, file), File: header(t, file), Kernels: v}, length, batch,
		LoRAConfig{Rank: 2, Alpha: 4, Seed: 1})
	if err == nil {
		err = n.params.Init(3, 0.5, 0.01) // While B is zero, A has no gradient.
	}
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
	f := header(t, file)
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

// distance returns the norm of the difference between two vectors, relative to the norm of want.
func distance(got, want []float32) float64 {
	difference, norm := 0.0, 0.0
	for i := range want {
		difference, norm = math.Hypot(difference, float64(got[i]-want[i])), math.Hypot(norm, float64(want[i]))
	}
	return difference / norm
}

func ofLengths(lengths ...int) (all []Sequence) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, length := range lengths {
		all = append(all, batch(r, 1, length)...)
	}
	return all
}

func TestKernelVersionAndRecomputationChangeNoBit(t *testing.T) {
	seqs := ofLengths(3, 9, 8)
	for _, typ := range []gguf.Type{gguf.BF16, gguf.Q4K} {
		m := modeltest.Small("qwen3", typ)
		m.Layers = 3
		file := written(t, m)
		want := gradientOf(t, adapt(t, file, kernel.LatestVersion, 9, 3), seqs)
		if !slices.Equal(gradientOf(t, adapt(t, file, kernel.BaseVersion, 9, 3), seqs), want) {
			t.Errorf("%v: the older kernels give other gradients", typ)
		}
		n := adapt(t, file, kernel.LatestVersion, 9, 3)
		if err := n.reserve(1); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(gradientOf(t, n, seqs), want) || n.recomputed != 2 {
			t.Errorf("%v: recomputing %d layers gives other gradients", typ, n.recomputed)
		}
	}
}

// An allocations device remembers the buffers that it has handed out.
type allocations struct {
	modeltest.Device
	sizes map[kernel.Buffer]uint64
}

func (d allocations) Alloc(size uint64) (kernel.Buffer, error) {
	b, err := d.Device.Alloc(size)
	d.sizes[b] = size
	return b, err
}

func TestClearLeavesOnlyZeros(t *testing.T) {
	file := base(t, "qwen3")
	dev := allocations{modeltest.NewDevice(t, file), map[kernel.Buffer]uint64{}}
	n, err := Adapt(Base{Device: dev, File: header(t, file)}, 12, 2, LoRAConfig{Rank: 2, Alpha: 4})
	if err != nil {
		t.Fatal(err)
	}
	gradientOf(t, n, ofLengths(12, 11))
	gradientOf(t, n, ofLengths(3))
	if err := n.Clear(); err != nil {
		t.Fatal(err)
	}
	n.Release(func(b kernel.Buffer) {
		all := numbers(t, n, kernel.Operand{Buffer: b}, dev.sizes[b]/4)
		if len(all) == 0 || slices.ContainsFunc(all, func(v float32) bool { return v != 0 }) {
			t.Errorf("buffer %d is not zero", b)
		}
	})
}

func header(t *testing.T, file []byte) *gguf.File {
	f, err := gguf.Read(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	return f
}
