package sandbox

import (
	"bytes"
	"errors"
	"testing"

	"idlemesh/sandbox/frame"
)

func TestSpillFileEncryptsAndBoundsPages(t *testing.T) {
	s := spillFile{dir: t.TempDir(), limit: frame.Page + 100}
	defer s.close()
	write := func(slot uint32, size int) error {
		return s.write(frame.Spill{Slot: slot, Bytes: bytes.Repeat([]byte{'a'}, size)})
	}
	read := func(offset int64, size uint32) ([]byte, error) {
		return s.read(frame.Read{Spilled: true, Offset: offset, N: size}, make([]byte, size))
	}
	plain := bytes.Repeat([]byte{'a'}, 100)
	seen := map[string]bool{string(plain): true}
	for range 2 {
		onDisk := make([]byte, len(plain))
		err := write(1, len(plain))
		if err == nil {
			_, err = s.file.ReadAt(onDisk, frame.Page)
		}
		if err != nil || seen[string(onDisk)] {
			t.Fatalf("the disk holds plain text or an earlier ciphertext: %x, %v", onDisk, err)
		}
		seen[string(onDisk)] = true
	}
	if err := write(0, frame.Page); err != nil {
		t.Fatal(err)
	}
	if got, err := read(frame.Page, 100); err != nil || !bytes.Equal(got, plain) {
		t.Errorf("read %q, %v", got, err)
	}
	_, unwritten := read(9*frame.Page, 100)
	_, tooLong := read(frame.Page, 101)
	_, unaligned := read(frame.Page+1, 100)
	for name, err := range map[string]error{
		"a byte over the limit": write(2, 1), "a large page": write(0, frame.Page+1), "a distant slot": write(1<<31, 0),
		"an unwritten slot": unwritten, "a long read": tooLong, "an unaligned read": unaligned,
	} {
		if !errors.Is(err, errProtocol) {
			t.Errorf("%s: %v, want a protocol error", name, err)
		}
	}
	if err := errors.Join(write(0, 0), write(2, frame.Page)); err != nil {
		t.Errorf("a freed page makes no room: %v", err)
	}
}
