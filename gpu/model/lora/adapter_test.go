package lora_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"reflect"
	"strings"
	"testing"

	"idlemesh/gpu/model/lora"
)

func written(t testing.TB) (*lora.Adapter, []byte) {
	t.Helper()
	a := &lora.Adapter{Rank: 1, Alpha: 0.5, Tensors: map[string]lora.Tensor{
		"w.lora_a": {Rows: 1, Columns: 2, Data: make([]byte, 8)},
		"w.lora_b": {Rows: 3, Columns: 1, Data: bytes.Repeat([]byte{1}, 12)}}}
	var b bytes.Buffer
	if err := a.Write(&b); err != nil {
		t.Fatal(err)
	}
	return a, b.Bytes()
}

func TestRoundTrip(t *testing.T) {
	want, b := written(t)
	got, err := lora.Read(bytes.NewReader(b))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, %v\nwant %+v", got, err, want)
	}
	if size := binary.LittleEndian.Uint64(b); size%8 != 0 || size+8+20 != uint64(len(b)) {
		t.Errorf("a header of %d bytes in a file of %d: numbers are not aligned", size, len(b))
	}
}

func TestRejectsInvalidFiles(t *testing.T) {
	_, good := written(t)
	for name, tc := range map[string]struct{ old, new, want string }{
		"nothing":          {string(good), "", "has 0 bytes"},
		"a long header":    {string(good[:8]), "\xff\xff\xff\xff\xff\xff\xff\xff", "invalid header of 1844"},
		"no JSON":          {"{", "[", "header: "},
		"no rank":          {`"rank":"1"`, `"bank":"1"`, "rank and alpha"},
		"a rank of 0":      {`"rank":"1"`, `"rank":"0"`, "rank and alpha"},
		"another type":     {"F32", "F16", "F16 tensor of shape"},
		"one side":         {"[1,2]", "[2  ]", "shape [2]"},
		"a side below 0":   {"[1,2]", "[-1,2", "header"},
		"other offsets":    {"[0,8]", "[4,8]", "offsets [4 8]"},
		"offsets backward": {"[8,20]", "[8,02]", "header"},
		"beyond the end":   {"[8,20]", "[9,21]", "offsets [9 21]"},
	} {
		t.Run(name, func(t *testing.T) {
			b := strings.Replace(string(good), tc.old, tc.new, 1)
			if _, err := lora.Read(strings.NewReader(b)); !errors.Is(err, lora.ErrFormat) ||
				!strings.Contains(err.Error(), tc.want) {
				t.Errorf("Read = %v, want %q", err, tc.want)
			}
		})
	}
}

// FuzzRead parses an untrusted adapter.
func FuzzRead(f *testing.F) {
	_, b := written(f)
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		a, err := lora.Read(bytes.NewReader(b))
		if err != nil {
			return
		}
		for name, tensor := range a.Tensors {
			if len(tensor.Data) != 4*tensor.Rows*tensor.Columns {
				t.Errorf("tensor %s of %d by %d has %d bytes", name, tensor.Rows, tensor.Columns, len(tensor.Data))
			}
		}
	})
}
