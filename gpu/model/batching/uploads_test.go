package batching

import (
	"slices"
	"testing"

	"idlemesh/gpu/model/protocol"
)

func TestCheckSeesALongRequestWhole(t *testing.T) {
	tokens := slices.Repeat([]int32{300}, 140_000)
	request := protocol.Encode(protocol.Request{Tokens: tokens})
	whole := protocol.EncodeStart(protocol.Start{Request: request, Written: tokens})
	got, err := DrawCompletions(func(yield func(call, reply []byte) bool) {
		parts := slices.Collect(slices.Chunk(whole, protocol.MaxBytes))
		for i, part := range parts {
			var reply protocol.Reply
			last := i == len(parts)-1
			if last {
				reply.Events = []protocol.Event{{ID: 7, Kind: protocol.Stopped}}
			}
			call := protocol.Call{Number: uint64(i + 1), Start: []protocol.Start{protocol.StartPart(7, part, last)}}
			yield(protocol.Encode(call), protocol.Encode(reply))
		}
	}, drawAll)
	if err != nil || len(got) != 1 {
		t.Fatalf("%d completions, %v", len(got), err)
	}
	r, err := protocol.Decode[protocol.Request](got[0].Start.Request)
	if err != nil || !slices.Equal(r.Tokens, tokens) || !slices.Equal(got[0].Start.Written, tokens) {
		t.Errorf("the request has %d and %d tokens: %v", len(r.Tokens), len(got[0].Start.Written), err)
	}
}

func TestPartsOfStartsAreBoundedAndCancelled(t *testing.T) {
	var u uploads
	part := protocol.StartPart(1, make([]byte, 1<<20), false)
	u.receive(protocol.Call{Start: slices.Repeat([]protocol.Start{part}, protocol.MaxHeldStartBytes>>20+1)}, nil)
	held := u.starts.size
	u.receive(protocol.Call{Cancel: []uint64{1}}, nil)
	if held != protocol.MaxHeldStartBytes || u.starts.size != 0 {
		t.Errorf("%d bytes are held, and %d after the cancellation", held, u.starts.size)
	}
}
