package worker

import (
	"bytes"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"idlemesh/sandbox/frame"
)

func TestReadAheadReturnsTheBytesThatWereAskedFor(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	rng := rand.New(source)
	blobs := map[string][]byte{"a": make([]byte, 30*frame.Chunk), "b": make([]byte, 5*frame.Chunk+7)}
	for _, b := range blobs {
		source.Read(b)
	}
	var a readAhead
	defer a.stop()
	name, offset := "a", 0
	for range 2000 {
		n := frame.Chunk
		switch rng.IntN(12) {
		case 0:
			name = "ab"[rng.IntN(2):][:1]
		case 1:
			offset = rng.IntN(31) * frame.Chunk
		case 2:
			n = 1 + rng.IntN(frame.Chunk)
		}
		b := blobs[name]
		fetch := func(offset int64, n int) chunk {
			return chunk{data: b[min(int(offset), len(b)):min(int(offset)+n, len(b))]}
		}
		got, want := a.read(name, int64(offset), n, fetch).data, fetch(int64(offset), n).data
		if !bytes.Equal(got[:min(n, len(got))], want) {
			t.Fatalf("%d bytes of %s at %d are wrong", n, name, offset)
		}
		offset += n
	}
}

func TestReadAheadIsBoundedAndStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			a       readAhead
			fetched atomic.Int32
		)
		fetch := func(_ int64, n int) chunk { fetched.Add(1); return chunk{data: make([]byte, n)} }
		for i, want := range []int32{1, 3 + readAheadChunks, 4 + readAheadChunks} {
			a.read("endless", int64(i)*frame.Chunk, frame.Chunk, fetch)
			synctest.Wait()
			if fetched.Load() != want {
				t.Errorf("after read %d, %d chunks were fetched, want %d", i+1, fetched.Load(), want)
			}
		}
		a.stop()
	})
}
