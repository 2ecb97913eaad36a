package gguf_test

import (
	"bytes"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

func noProgress(int64, int64) error { return nil }

func parse(t *testing.T, b *bytes.Buffer, err error) *gguf.File {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	f, err := gguf.Read(bytes.NewReader(b.Bytes()), int64(b.Len()))
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// oneTensor returns a model of 16 layers that has only the given tensor.
func oneTensor(t *testing.T, experts int64, p gguf.Part) *gguf.File {
	var b bytes.Buffer
	return parse(t, &b, gguf.Write(&b, map[string]any{
		"general.architecture": "llama", "llama.block_count": int64(16), "llama.expert_count": experts,
		"split.count": int64(1), "flags": []bool{true, false},
	}, []gguf.Part{p}))
}

// TestConvertTypesAndErrors checks the type that each tensor gets, and the RMS error on standard normal weights. The
// bounds of the K-quants are below what rounding to the range of each group would give.
func TestConvertTypesAndErrors(t *testing.T) {
	bounds := map[gguf.Type]float64{
		gguf.F32: 0, gguf.F16: 0.0003, gguf.Q8: 0.006, gguf.Q50: 0.045, gguf.Q4K: 0.073, gguf.Q5K: 0.037,
		gguf.Q6K: 0.0185,
	}
	for _, tc := range []struct {
		mix     gguf.Mix
		name    string
		shape   []uint64
		experts int64
		want    gguf.Type
	}{
		{"", "blk.0.attn_q", []uint64{256, 64}, 0, gguf.F32},
		{gguf.MixF16, "blk.0.attn_q", []uint64{256, 64}, 0, gguf.F16},
		{gguf.MixQ80, "blk.0.attn_q", []uint64{256, 4100}, 0, gguf.Q8}, // This tensor spans two chunks.
		{gguf.MixQ80, "blk.0.attn_q", []uint64{48, 64}, 0, gguf.F16},
		{gguf.MixQ80, "blk.0.attn_norm", []uint64{256}, 0, gguf.F32},
		{gguf.MixQ4KM, "blk.0.ffn_gate_inp", []uint64{256, 8}, 8, gguf.F32},
		{gguf.MixQ4KM, "blk.0.attn_q", []uint64{256, 64}, 0, gguf.Q4K},
		{gguf.MixQ4KM, "blk.0.attn_q", []uint64{576, 64}, 0, gguf.Q50},
		{gguf.MixQ4KM, "blk.1.attn_v", []uint64{256, 64}, 0, gguf.Q6K},
		{gguf.MixQ4KM, "blk.2.attn_v", []uint64{256, 64}, 0, gguf.Q4K},
		{gguf.MixQ4KM, "blk.4.ffn_down_exps", []uint64{256, 8, 8}, 8, gguf.Q6K},
		{gguf.MixQ4KM, "blk.15.ffn_down", []uint64{576, 64}, 0, gguf.Q8},
		{gguf.MixQ4KM, "blk.2.attn_k", []uint64{256, 64}, 8, gguf.Q8},
		{gguf.MixQ4KM, "blk.2.attn_output", []uint64{256, 64}, 8, gguf.Q5K},
		{gguf.MixQ4KM, "token_embd", []uint64{256, 64}, 0, gguf.Q6K},
	} {
		r, name := rand.New(rand.NewPCG(1, 2)), tc.name+".weight"
		weights := make([]float32, gguf.Tensor{Shape: tc.shape}.Elements())
		for i := 256; i < len(weights); i++ { // The first super-block is all zeros.
			weights[i] = float32(r.NormFloat64())
		}
		source := oneTensor(t, tc.experts,
			gguf.Part{Name: name, Shape: tc.shape, Data: modeltest.Pack(gguf.F32, weights)})
		var b bytes.Buffer
		f := parse(t, &b, source.Convert(&b, tc.mix, noProgress))
		got, err := f.Floats(f.Tensors[name])
		if err != nil || f.Tensors[name].Type != tc.want || !slices.Equal(got[:256], weights[:256]) {
			t.Fatalf("%+v: type %v, first block %v, %v", tc, f.Tensors[name].Type, got[:256], err)
		}
		sum := 0.0
		for i, v := range got {
			sum += math.Pow(float64(v-weights[i]), 2)
		}
		if rms := math.Sqrt(sum / float64(len(got))); !(rms <= bounds[tc.want]) {
			t.Errorf("%+v: RMS error %.4f, want at most %v", tc, rms, bounds[tc.want])
		}
		if f.Values["split.count"] != nil || f.Values["flags"] == nil || tc.mix != "" && !f.Has(tc.mix) {
			t.Errorf("%+v: metadata %v", tc, f.Values)
		}
	}
}

func TestConvertRefusesUnusableWeights(t *testing.T) {
	for _, tc := range []struct {
		typ    gguf.Type
		weight float64
		want   string
	}{{gguf.Q8, 1, "already quantised to Q8_0"}, {gguf.F32, math.NaN(), "NaN"}, {gguf.F32, 1e6, "1e+06"}} {
		data := modeltest.Pack(tc.typ, slices.Repeat([]float32{float32(tc.weight)}, 256))
		f := oneTensor(t, 0, gguf.Part{Name: "w", Type: tc.typ, Shape: []uint64{256, 1}, Data: data})
		err := f.Convert(io.Discard, gguf.MixQ4KM, noProgress)
		if !errors.Is(err, gguf.ErrFormat) || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("Convert = %v, want %q", err, tc.want)
		}
	}
}

func TestConvertStopsWhenProgressFails(t *testing.T) {
	f := oneTensor(t, 0, gguf.Part{Name: "w", Shape: []uint64{1}, Data: make([]byte, 4)})
	if err := f.Convert(io.Discard, "", func(int64, int64) error { return io.ErrClosedPipe }); err != io.ErrClosedPipe {
		t.Errorf("Convert = %v", err)
	}
}
