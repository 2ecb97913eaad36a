package recode

import (
	"bytes"
	"io"
	"strings"
	"testing"
)

// Python's test_weight_files.py compares the elements with those of PyTorch.

func TestInvalidConversionsAreRefused(t *testing.T) {
	for types, length := range map[string]int64{
		"": -1, "F32": 4, "F32 F64": 4, "Q8_0 F32": 34, "F32 F16": 6, "F16 Q8_0": 32, "F16 F32 F16 F32": 2,
		"F16 F32": 1 << 62,
	} {
		if _, err := New(strings.Fields(types), length); err == nil {
			t.Errorf("%d bytes can be converted through %q", length, types)
		}
	}
}

func FuzzRandomAccessEqualsTheStream(f *testing.F) {
	for _, types := range []string{"", "BF16 F32", "F32 F16 F32", "F16 BF16", "BF16 Q8_0", "F32 BF16 Q8_0"} {
		f.Add(types, []byte("\xff\x7f\x00\x80 any bytes at all, in more than one chunk"), uint16(35), uint16(40000))
	}
	f.Fuzz(func(t *testing.T, types string, pattern []byte, at, n uint16) {
		source := bytes.Repeat(pattern[:min(len(pattern), 64)], 2048)
		c, err := New(strings.Fields(types), int64(len(source)))
		if err != nil {
			return
		}
		whole, err := io.ReadAll(c.Reader(bytes.NewReader(source)))
		if err != nil || int64(len(whole)) != c.Size() {
			t.Fatalf("read %d of %d bytes: %v", len(whole), c.Size(), err)
		}
		part := make([]byte, n)
		got, _ := c.ReaderAt(bytes.NewReader(append([]byte{1}, source...)), 1).ReadAt(part, int64(at))
		if !bytes.Equal(part[:got], whole[min(int(at), len(whole)):min(int(at)+int(n), len(whole))]) {
			t.Errorf("%d bytes at %d differ", n, at)
		}
	})
}

func BenchmarkConversion(b *testing.B) {
	source := bytes.Repeat([]byte{1, 0x3c, 99, 0xbd, 7, 0x3b}, 1<<20)
	for _, types := range []string{"BF16 F32", "F16 F32", "F32 F16", "BF16 Q8_0"} {
		b.Run(types, func(b *testing.B) {
			c, _ := New(strings.Fields(types), int64(len(source)))
			b.SetBytes(int64(len(source)))
			for b.Loop() {
				io.Copy(io.Discard, c.Reader(bytes.NewReader(source)))
			}
		})
	}
}
