package samples_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"

	"idlemesh/wasm-examples/digits/internal/samples"
)

func TestDraw(t *testing.T) {
	s := samples.Draw(400, 3)
	if again, other := samples.Draw(400, 3), samples.Draw(400, 4); !bytes.Equal(s.Pixels, again.Pixels) ||
		bytes.Equal(s.Pixels, other.Pixels) {
		t.Error("seeds do not draw what they should")
	}
	var count [10]int
	for i, d := range s.Digits {
		count[d]++
		ink := 0
		for _, v := range s.Image(i) {
			if v > 200 {
				ink++
			}
		}
		if ink < 8 || ink > 300 {
			t.Errorf("image %d, of a %d, has %d dark pixels", i, d, ink)
		}
	}
	if slices.Min(count[:]) < 20 {
		t.Errorf("digits are drawn %v times", count)
	}
}

// file returns an IDX file with the given header and data.
func file(b []byte, head ...uint32) []byte {
	h, _ := binary.Append(nil, binary.BigEndian, head)
	return append(h, b...)
}

func TestRead(t *testing.T) {
	const images, digits = 0x803, 0x801
	pixels := make([]byte, 2*8*9)
	for name, tc := range map[string]struct {
		images, digits []byte
		want           string
	}{
		"two images":      {file(pixels, images, 2, 8, 9), file([]byte{3, 9}, digits, 2), ""},
		"nothing":         {nil, nil, "magic number 0"},
		"digits first":    {file(pixels, digits, 2, 8, 9), nil, "magic number 801"},
		"no image":        {file(nil, images, 0, 8, 9), nil, "0 images of 8x9"},
		"very many":       {file(nil, images, 1<<31, 8, 9), nil, "2147483648 images"},
		"very wide":       {file(nil, images, 1, 8, 1<<31), nil, "8x2147483648 pixels"},
		"an image short":  {file(pixels[:143], images, 2, 8, 9), nil, "143 bytes, want 144"},
		"another count":   {file(pixels, images, 2, 8, 9), file([]byte{3}, digits, 1), "1 labels for 2 images"},
		"a digit short":   {file(pixels, images, 2, 8, 9), file([]byte{3}, digits, 2), "1 bytes, want 2"},
		"not a digit":     {file(pixels, images, 2, 8, 9), file([]byte{3, 10}, digits, 2), "label 1 is 10"},
		"nothing to tell": {file(pixels, images, 2, 8, 9), nil, "digits"},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := samples.Read(bytes.NewReader(tc.images), bytes.NewReader(tc.digits))
			if tc.want == "" &&
				(err != nil || s.Height != 8 || s.Width != 9 || len(s.Image(1)) != 72 || s.Digits[1] != 9) {
				t.Errorf("Read = %+v, %v", s, err)
			}
			if tc.want != "" && (!errors.Is(err, samples.ErrFormat) || !strings.Contains(err.Error(), tc.want)) {
				t.Errorf("Read = %v, want %q", err, tc.want)
			}
		})
	}
}

// FuzzRead parses untrusted files.
func FuzzRead(f *testing.F) {
	f.Add(file(make([]byte, 64), 0x803, 1, 8, 8), file([]byte{3}, 0x801, 1))
	f.Fuzz(func(t *testing.T, images, digits []byte) {
		s, err := samples.Read(bytes.NewReader(images), bytes.NewReader(digits))
		if err == nil && (len(s.Pixels) != len(s.Digits)*s.Height*s.Width || len(s.Digits) == 0) {
			t.Errorf("%d pixels of %d by %d for %d digits", len(s.Pixels), s.Height, s.Width, len(s.Digits))
		}
	})
}
