package gguf_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
)

func write(t testing.TB, values map[string]any, parts ...gguf.Part) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := gguf.Write(&b, values, parts); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func read(b []byte) (*gguf.File, error) { return gguf.Read(bytes.NewReader(b), int64(len(b))) }

func TestRoundTrip(t *testing.T) {
	values := map[string]any{"n": int64(7), "x": 0.5, "yes": true, "no": false, "text": "ü", "texts": []string{"", "a"},
		"ns": []int64{-1, 2}, "xs": []float64{0.25}, "none": []string(nil)}
	b := write(t, values, gguf.Part{Name: "a", Shape: []uint64{3}, Data: make([]byte, 12)},
		gguf.Part{Name: "b", Type: gguf.F16, Shape: []uint64{1, 2}, Data: []byte{0, 0x3c, 0, 0xc0}})
	f, err := read(b)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(f.Values, values) {
		t.Errorf("read %v\nwant %v", f.Values, values)
	}
	if v, err := f.Floats(f.Tensors["b"]); err != nil || !slices.Equal(v, []float32{1, -2}) {
		t.Errorf("read %v, %v, want 1 and -2", v, err)
	}
	if _, err := gguf.Get[int64](f, "text"); !errors.Is(err, gguf.ErrFormat) {
		t.Errorf("a text is an integer: %v", err)
	}
	if !bytes.Equal(b, write(t, values, gguf.Part{Name: "a", Shape: []uint64{3}, Data: make([]byte, 12)},
		gguf.Part{Name: "b", Type: gguf.F16, Shape: []uint64{1, 2}, Data: []byte{0, 0x3c, 0, 0xc0}})) {
		t.Error("written twice the file differs")
	}
}

// TestStreamPreservesValues checks that the converted blocks decode to the file's values. Q6_K has no device
// equivalent, so it is compared within a tolerance.
func TestStreamPreservesValues(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	for _, tc := range []struct {
		typ       gguf.Type
		size, off int // block size, and offset of its float16 scale
		as        kernel.DType
		values    func(block []byte) []float64
		tolerance float64
	}{
		{gguf.Q8, 34, 0, kernel.Q8, decodeQ8, 0},
		{gguf.Q4, 18, 0, kernel.Q4, decodeQ4, 0},
		{gguf.Q4, 18, 0, kernel.Q8, decodeQ4, 0},
		{gguf.Q6K, 210, 208, kernel.Q8, decodeQ6K, 1.0 / 250},
	} {
		var data []byte
		var want []float64
		for len(want) < 70_000 { // more than one chunk of Stream
			block := make([]byte, tc.size)
			for i := range block {
				block[i] = byte(r.Uint32())
			}
			binary.LittleEndian.PutUint16(block[tc.off:], uint16(r.IntN(0x3c00))) // scale below 1
			data, want = append(data, block...), append(want, tc.values(block)...)
		}
		f, err := read(write(t, nil, gguf.Part{
			Name: "w", Type: tc.typ, Shape: []uint64{uint64(len(want))}, Data: data,
		}))
		if err != nil {
			t.Fatal(err)
		}
		plain, err := f.Floats(f.Tensors["w"])
		if err != nil {
			t.Fatal(err)
		}
		var packed []byte
		if err := f.Stream(f.Tensors["w"], tc.as, func(off uint64, p []byte) error {
			if off != uint64(len(packed)) {
				t.Errorf("a piece at %d, want %d", off, len(packed))
			}
			packed = append(packed, p...)
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		for i, w := range want {
			if plain[i] != float32(w) {
				t.Fatalf("type %d: number %d is %v, want %v", tc.typ, i, plain[i], w)
			}
			limit := 0.0
			for _, v := range want[i&^31:][:32] {
				limit = max(limit, math.Abs(v))
			}
			if got := onDevice(packed, tc.as, i); math.Abs(got-w) > tc.tolerance*limit {
				t.Fatalf("type %d: on the device number %d is %v, want %v", tc.typ, i, got, w)
			}
		}
	}
}

// onDevice decodes element i of blocks in a device format.
func onDevice(b []byte, as kernel.DType, i int) float64 {
	b = b[i/32*4*as.BlockWords():]
	unit := float64(math.Float32frombits(binary.LittleEndian.Uint32(b)))
	switch i %= 32; {
	case as == kernel.Q8:
		return unit * float64(int8(b[4+i]))
	case i < 16:
		return unit * float64(int(b[4+i]&15)-8)
	default:
		return unit * float64(int(b[4+i-16]>>4)-8)
	}
}

// float16 decodes a positive half-precision value.
func float16(b []byte) float64 {
	h := int(b[0]) | int(b[1])<<8
	if h>>10 == 0 {
		return math.Ldexp(float64(h), -24)
	}
	return math.Ldexp(float64(h&0x3ff|0x400), h>>10-25)
}

func decodeQ8(b []byte) (v []float64) {
	for _, q := range b[2:] {
		v = append(v, float16(b)*float64(int8(q)))
	}
	return v
}

func decodeQ4(b []byte) (v []float64) {
	for shift := range 2 {
		for _, q := range b[2:] {
			v = append(v, float16(b)*float64(int(q>>(4*shift)&15)-8))
		}
	}
	return v
}

// decodeQ6K follows the format's specification, four elements at a time.
func decodeQ6K(b []byte) []float64 {
	v := make([]float64, 256)
	low, high, scales, all := b[:128], b[128:192], b[192:208], float16(b[208:])
	for n := 0; n < 256; n += 128 {
		for l := range 32 {
			for i, q := range [4]int{
				int(low[l]&15) | int(high[l]&3)<<4, int(low[l+32]&15) | int(high[l]>>2&3)<<4,
				int(low[l]>>4) | int(high[l]>>4&3)<<4, int(low[l+32]>>4) | int(high[l]>>6)<<4,
			} {
				v[n+l+32*i] = all * float64(int8(scales[l/16+2*i])) * float64(q-32)
			}
		}
		low, high, scales = low[64:], high[32:], scales[8:]
	}
	return v
}

func TestRejectsInvalidFiles(t *testing.T) {
	good := write(t, map[string]any{"a": "b"}, gguf.Part{Name: "w", Shape: []uint64{8}, Data: make([]byte, 32)})
	put := func(off int, v uint64) func(b []byte) []byte {
		return func(b []byte) []byte { binary.LittleEndian.PutUint64(b[off:], v); return b }
	}
	shape := bytes.Index(good, []byte("w")) + 5
	for name, tc := range map[string]struct {
		change func(b []byte) []byte
		want   string
	}{
		"nothing":            {func([]byte) []byte { return nil }, "need 4 more bytes"},
		"another magic":      {func(b []byte) []byte { b[0] = 'g'; return b }, "begin with GGUF"},
		"version 1":          {func(b []byte) []byte { b[4] = 1; return b }, "version 1"},
		"many tensors":       {put(8, 1<<60), "declares"},
		"many values":        {put(16, 1000), "declares"},
		"a long name":        {put(24, 1<<40), "declares"},
		"unknown type":       {func(b []byte) []byte { b[33] = 99; return b }, "type 99"},
		"zero dimension":     {put(shape, 0), "dimension 0"},
		"huge dimension":     {put(shape, 1<<63), "invalid tensor dimension"},
		"more than there is": {put(shape, 9), "has 36 bytes"},
		"far away":           {put(shape+12, 1<<62), "offset 46"},
		"cut":                {func(b []byte) []byte { return b[:len(b)-1] }, "has 32 bytes"},
		"cut in the header":  {func(b []byte) []byte { return b[:40] }, "header"},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := read(tc.change(bytes.Clone(good))); !errors.Is(err, gguf.ErrFormat) ||
				!strings.Contains(err.Error(), tc.want) {
				t.Errorf("Read = %v, want %q", err, tc.want)
			}
		})
	}
}

// FuzzRead parses an untrusted file and streams its tensors.
func FuzzRead(f *testing.F) {
	f.Add(write(f, map[string]any{"a": []string{"b"}, "n": []int64{1}},
		gguf.Part{Name: "w", Type: gguf.Q4, Shape: []uint64{32}, Data: make([]byte, 18)}))
	f.Add(write(f, nil, gguf.Part{Name: "w", Type: gguf.Q6K, Shape: []uint64{256}, Data: make([]byte, 210)}))
	f.Fuzz(func(t *testing.T, b []byte) {
		file, err := read(b)
		if err != nil {
			return
		}
		for name, tensor := range file.Tensors {
			for _, as := range []kernel.DType{kernel.F32, kernel.Q8, kernel.Q4} {
				got := uint64(0)
				err := file.Stream(tensor, as, func(off uint64, p []byte) error {
					got = off + uint64(len(p))
					return nil
				})
				if err != nil && !errors.Is(err, gguf.ErrFormat) ||
					err == nil && as == kernel.F32 && got/4 < tensor.Size/4 {
					t.Errorf("tensor %s: %d bytes of %+v, %v", name, got, tensor, err)
				}
			}
		}
	})
}
