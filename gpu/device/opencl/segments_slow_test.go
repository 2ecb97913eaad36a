//go:build slow

package opencl

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
)

// openLimited opens the device under test as if its driver allowed only memory objects of the given size.
func openLimited(t *testing.T, limit uint64) *Backend {
	b := openDevice(t)
	b.device.maxObject = limit
	return b
}

func copyWords(h kernel.Buffer, to, from, n uint64) kernel.Command {
	return kernel.Command{Op: kernel.Copy, M: 1, N: uint32(n),
		Dst: kernel.Operand{Buffer: h, Offset: 4 * to}, A: kernel.Operand{Buffer: h, Offset: 4 * from}}
}

// Slow: a driver with an empty cache compiles every kernel.
func TestABufferMayExceedTheLimitForOneObject(t *testing.T) {
	const limit, size = 1024, 10_001
	b, rng := openLimited(t, limit), rand.NewChaCha8([32]byte{})
	h, err := b.Alloc(size)
	if err != nil {
		t.Fatal(err)
	}
	want, got, random := make([]byte, size), make([]byte, size), rand.New(rng)
	for round := range 30 {
		p := want[random.IntN(size):]
		rng.Read(p)
		var cmds []kernel.Command
		if err := b.Write(h, uint64(size-len(p)), p); err != nil {
			t.Fatal(err)
		}
		for len(cmds) < 1+round { // The operands of different commands overlap in every way.
			n := 1 + random.Uint64N(limit/4)
			if to, from := random.Uint64N(size/4-n+1), random.Uint64N(size/4-n+1); to+n <= from || from+n <= to {
				cmds = append(cmds, copyWords(h, to, from, n))
				copy(want[4*to:], want[4*from:4*(from+n)])
			}
		}
		if err := errors.Join(b.Launch(nil, cmds), b.Read(h, 0, got)); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("round %d: the contents are wrong (%v)", round, err)
		}
	}
	if err := errors.Join(b.Zero(h), b.Read(h, 0, got)); err != nil || !bytes.Equal(got, make([]byte, size)) {
		t.Errorf("some segment was not zeroed (%v)", err)
	}
	var held uint64
	for _, m := range b.buffers {
		held += m.size
		if m.size > limit {
			t.Errorf("a memory object has %d bytes", m.size)
		}
	}
	if held != size+3 {
		t.Errorf("the memory objects have %d bytes, want %d", held, size+3)
	}
	b.Free(h)
	if len(b.free) != len(b.buffers)-1 {
		t.Errorf("%d of %d handles are free", len(b.free), len(b.buffers)-1)
	}
}

// Slow: a driver with an empty cache compiles every kernel.
func TestCutsMoveOnlyAtFirstUse(t *testing.T) {
	b := openLimited(t, 1024)
	h, err := b.Alloc(4096)
	if err != nil {
		t.Fatal(err)
	}
	var layouts [2][]segment
	for i := range layouts {
		if err := b.Launch(nil, []kernel.Command{copyWords(h, 200, 400, 200)}); err != nil {
			t.Fatal(err)
		}
		layouts[i] = b.lookup(h).segments
	}
	var ends []uint64
	for _, s := range layouts[0] {
		ends = append(ends, s.end)
	}
	if !slices.Equal(ends, []uint64{800, 1600, 2400, 3072, 4096}) || !slices.Equal(layouts[0], layouts[1]) {
		t.Errorf("the segments are %v, and then %v", layouts[0], layouts[1])
	}
}

// Slow: a driver with an empty cache compiles every kernel.
func TestAGrowingOperandIsRarelyMoved(t *testing.T) {
	b := openLimited(t, 256)
	h, err := b.Alloc(4096)
	if err != nil {
		t.Fatal(err)
	}
	b.device.maxObject = 1024 // The first cuts are now closer than the limit, as on a real device.
	moves := 0
	for words := uint64(1); words <= 256; words++ {
		before := b.lookup(h).segments[0]
		if err := b.Launch(nil, []kernel.Command{copyWords(h, 512, 0, words)}); err != nil {
			t.Fatal(err)
		}
		if b.lookup(h).segments[0] != before {
			moves++
		}
	}
	if moves != 4 {
		t.Errorf("the operand has moved %d times, want once for each of three cuts and once for its own", moves)
	}
}

// Slow: a driver with an empty cache compiles every kernel.
func TestAnOperandBeyondTheLimitIsRefused(t *testing.T) {
	b := openLimited(t, 1024)
	h, err := b.Alloc(4096)
	if err != nil {
		t.Fatal(err)
	}
	err = b.Launch(nil, []kernel.Command{copyWords(h, 0, 300, 1), copyWords(h, 1, 300, 257)})
	if !errors.Is(err, ErrTooLarge) || !strings.Contains(err.Error(), "operand of copy") ||
		!strings.Contains(err.Error(), "1028 bytes, and CL_DEVICE_MAX_MEM_ALLOC_SIZE is 1024") {
		t.Errorf("got %v", err)
	}
	if err := b.Launch(nil, []kernel.Command{copyWords(h, 1, 300, 256)}); err != nil {
		t.Errorf("an operand of exactly the limit: %v", err)
	}
}
