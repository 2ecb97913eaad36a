package transformer

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/weights"
)

// A dryDevice checks commands against the limits of a device and counts calls, but computes nothing.
type dryDevice struct {
	sizes []uint64
	bytes uint64
	reads int
}

func (d *dryDevice) Alloc(size uint64) (kernel.Buffer, error) {
	d.sizes, d.bytes = append(d.sizes, size), d.bytes+size
	return kernel.Buffer(len(d.sizes)), nil
}

func (d *dryDevice) FromInput(string, uint64, uint64) (kernel.Buffer, error) {
	d.sizes = append(d.sizes, math.MaxInt64)
	return kernel.Buffer(len(d.sizes)), nil
}
func (*dryDevice) Write(kernel.Buffer, uint64, []byte) error  { return nil }
func (d *dryDevice) Read(kernel.Buffer, uint64, []byte) error { d.reads++; return nil }

func (d *dryDevice) Submit(cmds []kernel.Command) (kernel.Event, error) {
	checker := kernel.Checker{Size: func(b kernel.Buffer) uint64 { return d.sizes[b-1] }}
	_, _, err := checker.List(cmds, kernel.Reference{})
	return 0, err
}

// llama3 returns the header of a file with the shapes of Llama 3 8B in Q4_K.
func llama3(t *testing.T, layers int) *gguf.File {
	const dim, hidden, kvDim, vocab = 4096, 14336, 1024, 128256
	small := written(t, modeltest.Small("llama", gguf.Q4K))
	f, err := gguf.Read(bytes.NewReader(small), int64(len(small)))
	if err != nil {
		t.Fatal(err)
	}
	for key, n := range map[string]int64{
		"embedding_length": dim, "feed_forward_length": hidden, "attention.head_count": 32,
		"attention.head_count_kv": 8, "attention.key_length": 128, "attention.value_length": 128,
		"block_count": int64(layers),
	} {
		f.Values["llama."+key] = n
	}
	for name, x := range f.Tensors {
		for i, d := range x.Shape {
			x.Shape[i] = map[uint64]uint64{128: kvDim, 256: dim, 512: hidden}[d]
		}
		if name == "token_embd.weight" || name == "output.weight" {
			x.Shape[1] = vocab
		}
	}
	for _, name := range slices.Collect(maps.Keys(f.Tensors)) {
		rest, ok := strings.CutPrefix(name, "blk.0.")
		for i := 1; ok && i < layers; i++ {
			f.Tensors[fmt.Sprintf("blk.%d.%s", i, rest)] = f.Tensors[name]
		}
	}
	return f
}

// The weights of Llama 3 8B in Q4_K_M take 4.6 GiB, and a driver needs some of a GPU's 24 GiB.
func TestLlama3FitsTheDeviceLimits(t *testing.T) {
	for _, tc := range []struct {
		layers, batch, length int
		mebibytes             uint64
	}{{32, 4, 256, 7200}, {32, 4, 2048, 10_000}, {32, 1, 8192, 12_500}, {1, 1, 65536, 48_000}} {
		var dev dryDevice
		n, err := Adapt(Base{Device: &dev, File: llama3(t, tc.layers), Kernels: kernel.LatestVersion},
			tc.length, tc.batch, LoRAConfig{Rank: 1, Alpha: 16})
		if err != nil {
			t.Fatal(err)
		}
		buffers := len(dev.sizes)
		s := Sequence{make([]int32, tc.length), make([]int32, tc.length)}
		if _, err = n.Learn(slices.Repeat([]Sequence{s}, tc.batch), weights.AdamW{}); err == nil {
			err = n.Clear()
		}
		t.Logf("%+v: %d MiB, %d layers recomputed, %d TFLOP", tc, dev.bytes>>20, n.recomputed, n.Work.FLOP/1e12)
		if err != nil || dev.bytes>>20 > tc.mebibytes || len(dev.sizes) != buffers || dev.reads != 1 {
			t.Errorf("%+v: %d MiB, %d new buffers and %d reads, %v",
				tc, dev.bytes>>20, len(dev.sizes)-buffers, dev.reads, err)
		}
	}
}

// randomBatch returns sequences whose lengths are often close to the limit, with prompts of any length.
func randomBatch(r *rand.Rand, n *Network) (all []Sequence) {
	spread := 1 + n.length>>r.IntN(8)/2
	for range n.batch {
		length := max(1, (n.length-r.IntN(spread))>>max(0, r.IntN(6)-3))
		s := Sequence{make([]int32, length), make([]int32, length)}
		for i := range r.IntN(length) >> r.IntN(10) {
			s.Next[i] = -1
		}
		all = append(all, s)
	}
	return all
}
