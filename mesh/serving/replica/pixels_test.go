package replica

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/model/protocol"
)

func replicaWith(pixels ...[]byte) *replica {
	r := &replica{service: &service{pool: new(Pool)}}
	for i, p := range pixels {
		start := protocol.Start{ID: uint64(i), Request: []byte{1}}
		r.streams = append(r.streams, &stream{Start: start, pixels: p, replica: r})
	}
	return r
}

// drain makes calls until one is empty, and returns the requests that have started, each after exactly its pixels.
func drain(t *testing.T, r *replica, reset bool) (started []uint64) {
	for received := map[uint64]int{}; ; reset = false {
		c, asked := r.nextCall(protocol.Call{Reset: reset})
		if len(c.Start) == 0 {
			return started
		} else if n := len(protocol.Encode(c)); n > protocol.MaxBytes {
			t.Fatalf("a call has %d bytes", n)
		}
		for _, s := range c.Start {
			part, isPart := s.Pixels()
			if rest := asked[s.ID].pixels[received[s.ID]:]; !bytes.HasPrefix(rest, part) || !isPart && len(rest) > 0 {
				t.Fatalf("stream %d has the wrong pixels", s.ID)
			}
			received[s.ID] += len(part)
			if !isPart {
				started = append(started, s.ID)
			}
		}
	}
}

func TestPixelsAreSentAgainAfterAResetOrAMove(t *testing.T) {
	pixels := make([]byte, 3*protocol.MaxBytes)
	rand.NewChaCha8([32]byte{}).Read(pixels)
	r := replicaWith(pixels, nil, pixels[5:])
	r.nextCall(protocol.Call{})
	if got := drain(t, r, true); !slices.Equal(got, []uint64{1, 0, 2}) {
		t.Errorf("%d have started, want the text first", got)
	}
	r.nextCall(protocol.Call{Reset: true})
	other := replicaWith()
	other.streams = []*stream{r.streams[0]}
	r.streams[0].leaveLocked()
	if got := drain(t, other, false); len(got) != 1 || len(r.cancel) != 1 {
		t.Errorf("%d have started on the new replica, and %d are cancelled on the old", got, r.cancel)
	}
}

func TestPixelsOfAReplicaAreBounded(t *testing.T) {
	pixels := make([]byte, protocol.MaxPixelBytes+1)
	r := replicaWith(pixels[1:], pixels[1:], pixels[:1])
	first := drain(t, r, false)
	r.streams[0].leaveLocked()
	if later := drain(t, r, false); len(first) != 2 || len(later) != 1 {
		t.Errorf("%d start first, and %d later", first, later)
	}
	if _, err := new(Pool).Submit("m", "", []protocol.Request{{Pixels: pixels}}, nil); err != ErrTooLarge {
		t.Errorf("Submit returns %v", err)
	}
}
