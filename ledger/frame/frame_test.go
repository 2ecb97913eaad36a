package frame

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"
)

func TestRoundTripAtTheLimit(t *testing.T) {
	codec, want := Codec{MaxSize: 10_003}, strings.Repeat("x", 10_000)
	var stream bytes.Buffer
	if err := codec.Write(&stream, []byte{7}, want); err != nil {
		t.Fatal(err)
	}
	if head := stream.Next(1); head[0] != 7 || !bytes.HasPrefix(stream.Bytes(), []byte{0, 0, 0x27, 0x13}) {
		t.Fatalf("the stream starts with %x %x, want the prefix and a big-endian length", head, stream.Bytes()[:4])
	}
	var got string
	if err := (Codec{MaxSize: 10_002}).Read(bytes.NewReader(stream.Bytes()), &got); err == nil {
		t.Error("Read accepted a frame above the limit")
	}
	if err := codec.Read(iotest.OneByteReader(&stream), &got); err != nil || got != want {
		t.Errorf("Read returned %d bytes, %v; want %d", len(got), err, len(want))
	}
	if err := codec.Write(&stream, nil, want+"x"); err == nil || stream.Len() > 0 {
		t.Errorf("Write above the limit returned %v and wrote %d bytes", err, stream.Len())
	}
}

func TestAnnouncedLengthAllocatesNothing(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := Codec{MaxSize: 1 << 30}.Read(strings.NewReader("\x40\x00\x00\x00short"), new(string))
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, io.ErrUnexpectedEOF) || allocated > 1<<20 {
		t.Errorf("Read returned %v after allocating %d bytes, want ErrUnexpectedEOF and under 1 MiB", err, allocated)
	}
}
