package replica

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/cli/internal/serving/apikey"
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

func TestStartsOfAnySizeArriveWholeAfterAReset(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	random, data := rand.New(source), make([]byte, 4*protocol.MaxBytes)
	source.Read(data[1:])
	nearLimit := func() []byte { return data[:max(1, random.IntN(3)*protocol.MaxBytes+random.IntN(100)-80)] }
	for range 20 {
		r := replicaWith(nil, nearLimit(), nil)
		for _, st := range r.streams {
			st.Request, st.Written = nearLimit(), make([]int32, random.IntN(2)*60_000)
		}
		for range random.IntN(4) {
			r.nextCall(protocol.Call{})
		}
		var pixels, parts [3][]byte
		started := 0
		for c, _ := r.nextCall(protocol.Call{Reset: true}); len(c.Start) > 0; c, _ = r.nextCall(protocol.Call{}) {
			if n := len(protocol.Encode(c)); n > protocol.MaxBytes {
				t.Fatalf("a call has %d bytes", n)
			}
			for _, s := range c.Start {
				rgb, isPixels := s.Pixels()
				part, last, isPart := s.Part()
				pixels[s.ID], parts[s.ID] = append(pixels[s.ID], rgb...), append(parts[s.ID], part...)
				if isPixels || isPart && !last {
					continue
				} else if !isPart {
					parts[s.ID] = protocol.EncodeStart(s)
				}
				want := r.streams[s.ID]
				if !bytes.Equal(parts[s.ID], protocol.EncodeStart(want.Start)) || !bytes.Equal(pixels[s.ID], want.pixels) {
					t.Fatalf("a request of %d bytes has changed", want.Size())
				}
				started++
			}
		}
		if started != len(r.streams) {
			t.Fatalf("%d requests have started", started)
		}
	}
}

func TestPrefillIsChargedOnceWhereverTheChunksEnd(t *testing.T) {
	var paid apikey.Picocredits
	o := newRequestGroup(Caller{Charge: func(c apikey.Picocredits) error { paid += c; return nil }})
	o.service = &service{pool: &Pool{metrics: newMetrics(nil)}, model: new(entry("m", "v1"))}
	st := o.add(nil)
	for _, chunk := range []int{66, 100, 7, 264} {
		new(replica).markSent(st)
		for i := range 3 {
			read := protocol.Event{Kind: protocol.Read, Seen: (i + 1) * chunk}
			st.deliverLocked(Event{Event: read, Cost: apikey.Picocredits(chunk), Model: o.service.model})
		}
	}
	if paid != 3*264 {
		t.Errorf("%d tokens were charged, want %d", paid, 3*264)
	}
}
