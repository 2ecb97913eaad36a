package contract

import (
	"encoding/binary"
	"testing"
)

func roundTrip[T comparable](t *testing.T, want T, size int, decode func([]byte) T) {
	t.Helper()
	b := Append(nil, want)
	if len(b) != size || decode(b) != want {
		t.Errorf("%#v has %d bytes, and decodes as %v", want, len(b), decode(b))
	}
}

func fromWords[T any](decode func([]int64) T) func([]byte) T {
	return func(b []byte) T {
		var words []int64
		for ; len(b) > 0; b = b[8:] {
			words = append(words, int64(binary.LittleEndian.Uint64(b)))
		}
		return decode(words)
	}
}

func TestDecodersFollowTheStructs(t *testing.T) {
	roundTrip(t, TableHeader{[8]byte([]byte(TableMagic)), 1 << 60}, TableHeaderBytes, DecodeTableHeader)
	roundTrip(t, Offset{1 << 60}, OffsetBytes, DecodeOffset)
	roundTrip(t, InputHeader{300, 2, 3, true}, InputHeaderBytes, DecodeInputHeader)
	roundTrip(t, Axis{1 << 30}, AxisBytes, DecodeAxis)
	roundTrip(t, Extent{1 << 60, 1 << 30}, ExtentBytes, DecodeExtent)
	roundTrip(t, StepHeader{1, 2, 3}, 8*StepHeaderWords, fromWords(DecodeStepHeader))
	roundTrip(t, Range{1, 2}, 8*RangeWords, fromWords(DecodeRange))
	if size := binary.Size(TensorHeader{}); size != TensorHeaderBytes {
		t.Errorf("a TensorHeader has %d bytes", size)
	}
}
