package pool

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"testing"
)

func wantReply(t *testing.T, reply <-chan []byte, want string) {
	t.Helper()
	got := "waits"
	if len(reply) > 0 {
		got = string(<-reply)
	}
	if !strings.HasPrefix(got, want) {
		t.Errorf("%.60q, want %q", got, want)
	}
}

func TestMessages(t *testing.T) {
	h := NewHub(3)
	waits := h.Call(0, []byte{receive, 2})
	wantReply(t, h.Call(1, []byte{send, 0, 'a'}), "\x00")
	wantReply(t, h.Call(1, []byte{send, 0, 'b'}), "\x00")
	wantReply(t, waits, "waits")
	h.Call(2, []byte{send, 0, 'c'})
	wantReply(t, waits, "\x00c")
	h.Leave(1)
	for _, want := range []string{"\x00a", "\x00b", "\x01rank 1 has ended"} {
		wantReply(t, h.Call(0, []byte{receive, 1}), want)
	}
	wantReply(t, h.Call(0, []byte{barrier, 0}), "\x01rank 1 has ended")
	waits = h.Call(0, []byte{receive, 2})
	wantReply(t, h.Call(2, []byte{receive, 0}), "\x01deadlock")
	wantReply(t, waits, "\x01deadlock")
}

func TestFullInbox(t *testing.T) {
	h, half := NewHub(2), append([]byte{send, 1}, make([]byte, maxInboxBytes/2)...)
	wantReply(t, h.Call(0, half), "\x00")
	waits := h.Call(0, half)
	wantReply(t, waits, "waits")
	h.Call(1, []byte{receive, 0})
	wantReply(t, waits, "\x00")
}

func TestSumInRankOrder(t *testing.T) {
	h := NewHub(3)
	with := func(head []byte, v float32) []byte {
		return binary.LittleEndian.AppendUint32(head, math.Float32bits(v))
	}
	last, first := h.Call(2, with([]byte{allReduce, 0}, 1)), h.Call(0, with([]byte{allReduce, 0}, 1e10))
	wantReply(t, first, "waits")
	for _, reply := range []<-chan []byte{h.Call(1, with([]byte{allReduce, 0}, -1e10)), first, last} {
		wantReply(t, reply, string(with([]byte{0}, 1)))
	}
}

func TestGatherInRankOrder(t *testing.T) {
	h := NewHub(3)
	last, first := h.Call(2, []byte{allGather, 0, 'c', 'd'}), h.Call(0, []byte{allGather, 0, 'a'})
	wantReply(t, first, "waits")
	for _, reply := range []<-chan []byte{h.Call(1, []byte{allGather, 0}), first, last} {
		wantReply(t, reply, "\x00acd")
	}

	h, half := NewHub(2), append([]byte{allGather, 0}, make([]byte, maxMessage/2+1)...)
	h.Call(0, half)
	wantReply(t, h.Call(1, half), "\x01all-gather: the messages have")
	h.Call(0, []byte{barrier, 0})
	wantReply(t, h.Call(1, []byte{allGather, 0}), "\x01deadlock")
}

// FuzzHub checks that no sequence of calls leaves all ranks blocked.
func FuzzHub(f *testing.F) {
	f.Add([]byte("\x01\x01x,\x04\x00abcd,\x03\x00a,,\x02\x09,\x02\x00"))
	f.Add([]byte("\x05\x00a,\x05\x00,\x05\x00bc,\x05\x00,\x03\x00"))
	f.Fuzz(func(t *testing.T, calls []byte) {
		h := NewHub(3)
		var replies [3]<-chan []byte
		for call := range bytes.SplitSeq(calls, []byte{','}) {
			i := slices.IndexFunc(replies[:], func(c <-chan []byte) bool { return c == nil || len(c) > 0 })
			if i < 0 {
				t.Fatal("all ranks are blocked")
			}
			replies[i] = h.Call(i, call)
		}
	})
}
