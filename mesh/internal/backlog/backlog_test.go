package backlog

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// TestListenerGetsEachByteOnce drops and repeats live events, as full queues and resumed tasks do.
func TestListenerGetsEachByteOnce(t *testing.T) {
	stream := make([]byte, 3*chunk)
	rand.NewChaCha8([32]byte{}).Read(stream)
	rng := rand.New(rand.NewPCG(1, 2))
	var (
		log      Log
		cursor   Cursor
		received []byte
	)
	send := func(offset uint64, data []byte) error {
		if have := uint64(len(received)); offset > have || offset+uint64(len(data)) <= have || len(data) > chunk {
			t.Fatalf("%d bytes at %d were sent to a listener that has %d", len(data), offset, have)
		}
		received = append(received[:offset], data...)
		return nil
	}
	for end := 0; end < len(stream); {
		offset := max(end-rng.IntN(300), 0)
		end = min(offset+rng.IntN(1000), len(stream))
		log.Append(uint64(offset), stream[offset:end])
		if end < 2*chunk || rng.IntN(3) == 0 {
			continue
		}
		_ = cursor.CatchUp(log, uint64(offset), send)
		if cursor.Advance(uint64(offset), stream[offset:end]) {
			_ = send(uint64(offset), stream[offset:end])
		}
	}
	_ = cursor.CatchUp(log, Max, send)
	if !bytes.Equal(received, stream) {
		t.Errorf("the listener has %d of %d bytes", len(received), len(stream))
	}
}

func TestLogIsBoundedAndHasNoGaps(t *testing.T) {
	var log Log
	log.Append(1, []byte("gap"))
	log.Append(1<<64-1, []byte("overflow"))
	if log.Len() != 0 {
		t.Errorf("the log took %d bytes after a gap", log.Len())
	}
	log.Append(0, make([]byte, Max+1))
	log.Append(Max, []byte("more"))
	cursor := Cursor(Max)
	if log.Len() != Max || !cursor.Advance(Max+1, []byte("live")) {
		t.Errorf("the log has %d bytes, or live output beyond it is held back", log.Len())
	}
}
