package trace

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/iotest"
)

func sampleEvents() (b []byte) {
	for _, e := range []Event{
		{Info, 1, []byte("gpu")}, {Relax, 3, nil}, {Sample, 3, []byte("abcd")}, {Request, 900, nil},
	} {
		b = Append(b, e)
	}
	return b
}

func TestTakeReturnsOnlyTheEventOfItsStep(t *testing.T) {
	r := NewReader(bytes.NewReader(sampleEvents()))
	for _, c := range []struct {
		step uint64
		kind Kind
		ok   bool
		data string
	}{
		{2, Info, false, ""}, {3, Sample, false, ""}, {3, Relax, true, ""}, {3, Sample, true, "abcd"},
		{4, Request, false, ""}, {900, Request, true, ""}, {901, Request, false, ""},
	} {
		if data, ok, err := r.Take(c.step, c.kind); err != nil || ok != c.ok || string(data) != c.data {
			t.Errorf("Take(%d, %d) = %q, %v, %v", c.step, c.kind, data, ok, err)
		}
	}
}

func TestDamagedEventsAreRejected(t *testing.T) {
	for _, b := range [][]byte{{0, 1, 0}, {99, 1, 0}, {1}, {1, 1, 5, 'a'}, {1, 1, 0xff, 0xff, 0xff, 0xff, 0x0f}} {
		if _, _, err := NewReader(bytes.NewReader(b)).Take(1, Request); !errors.Is(err, ErrFormat) {
			t.Errorf("%v: got %v", b, err)
		}
	}
}

func TestOnlyBadDataIsBlamedOnTheTrace(t *testing.T) {
	read := func(r io.Reader) (last error) {
		for _, last = range All(r) {
		}
		return last
	}
	good, overflow, errDisk := sampleEvents(), bytes.Repeat([]byte{0xff}, 11), errors.New("the disk has failed")
	for at := range len(good) + 1 {
		if err := read(bytes.NewReader(slices.Concat(good[:at], overflow))); !errors.Is(err, ErrFormat) {
			t.Errorf("an overflow at byte %d: %v", at, err)
		}
		err := read(io.MultiReader(bytes.NewReader(good[:at]), iotest.ErrReader(errDisk)))
		if !errors.Is(err, errDisk) || errors.Is(err, ErrFormat) {
			t.Errorf("a failed read at byte %d: %v", at, err)
		}
	}
}

func FuzzReader(f *testing.F) {
	f.Add(sampleEvents())
	f.Fuzz(func(t *testing.T, b []byte) {
		r, total := NewReader(bytes.NewReader(b)), 0
		for step := range uint64(64) {
			data, _, err := r.Take(step/8, Kind(step%8+1))
			if total += len(data); err != nil && !errors.Is(err, ErrFormat) || total > len(b) {
				t.Fatalf("%d bytes out of %d, %v", total, len(b), err)
			}
		}
	})
}
