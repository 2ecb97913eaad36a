// Package pool implements MPI-style communication between the tasks of a pool: send, receive, barrier, all-reduce
// and all-gather.
//
// A Hub runs on the job's gateway or on the provider of rank 0. It handles one call per rank at a time, and is safe
// for concurrent use. Calls and replies use the request channel of services, so they are size-limited and recorded in
// the transcript.
// docs/reference/market.md describes the encoding, and sandbox/guest has the client side.
package pool

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"sync"
)

// Limits of a pool.
const (
	MaxRanks        = 64
	maxInboxBytes   = 4 << 20 // unread bytes in one rank's inbox
	messageOverhead = 64      // accounting overhead per message, in bytes
)

// Opcodes, sent as the first byte of a call. The second byte is the peer rank, and the data follows.
const (
	send = iota + 1
	receive
	barrier
	allReduce
	allGather
)

// maxMessage is the size in bytes of the largest message, which leaves room for the header of a reply.
const maxMessage = 256<<10 - 4

// Success encodes the reply to a successful call. An empty Success message is also sent to each task at start-up, as
// the signal to make its first call.
func Success(data []byte) []byte { return append([]byte{0}, data...) }

// Failure encodes the reply to a failed call.
func Failure(format string, a ...any) []byte { return fmt.Appendf([]byte{1}, format, a...) }

// Restart encodes the signal that an elastic pool has changed. It voids the rank's pending call, and names the
// generation of the replies that follow.
func Restart(generation uint16) []byte {
	return binary.LittleEndian.AppendUint16([]byte{2}, generation)
}

// InGeneration wraps a reply of an elastic pool, so that a rank can ignore it if it arrives after a Restart.
func InGeneration(generation uint16, reply []byte) []byte {
	return append(binary.LittleEndian.AppendUint16([]byte{3}, generation), reply...)
}

// Echo returns the reply that a rank's call would get if the other ranks added nothing. It stands in for a pool while
// a task is metered, and fails the calls that have no such reply.
func Echo(call []byte) []byte {
	if len(call) < 2 || call[0] < allReduce {
		return Failure("there are no other ranks")
	}
	return Success(call[2:])
}

// A Hub routes messages between the ranks of one pool. It is safe for concurrent use.
type Hub struct {
	mu    sync.Mutex
	ranks []rank
}

type rank struct {
	call       []byte // pending call, or nil
	reply      chan []byte
	inbox      []message
	inboxBytes int // bytes in inbox
	exited     bool
}

type message struct {
	from int
	data []byte
}

// NewHub returns a Hub for the given number of ranks.
func NewHub(ranks int) *Hub { return &Hub{ranks: make([]rank, ranks)} }

// Call submits a rank's next call and returns the channel that will deliver the reply.
func (h *Hub) Call(from int, call []byte) <-chan []byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := &h.ranks[from]
	r.call, r.reply = call, make(chan []byte, 1)
	if len(call) < 2 || call[0] < send || call[0] > allGather || int(call[1]) >= len(h.ranks) ||
		call[0] == allReduce && len(call[2:])%4 != 0 {
		r.answer(Failure("invalid call for a pool of %d", len(h.ranks)))
	}
	h.advanceLocked()
	return r.reply
}

// Leave marks a rank as exited. Other ranks can still receive the messages that it has sent, but any call that has to
// wait for the exited rank fails.
func (h *Hub) Leave(from int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ranks[from] = rank{exited: true}
	h.advanceLocked()
}

func (r *rank) answer(reply []byte) {
	r.call = nil
	r.reply <- reply
}

// advanceLocked completes every call that can complete. If all remaining ranks are then blocked, it fails their calls
// with a deadlock error.
func (h *Hub) advanceLocked() {
	for moved := true; moved; {
		moved = false
		for i := range h.ranks {
			if r := &h.ranks[i]; r.call != nil {
				h.tryLocked(i)
				moved = moved || r.call == nil
			}
		}
	}
	if !slices.ContainsFunc(h.ranks, func(r rank) bool { return r.call == nil && !r.exited }) {
		h.answerAllLocked(Failure("deadlock: every rank waits, and no two calls match"))
	}
}

func (h *Hub) answerAllLocked(reply []byte) {
	for i := range h.ranks {
		if r := &h.ranks[i]; r.call != nil {
			r.answer(reply)
		}
	}
}

func (h *Hub) tryLocked(from int) {
	r := &h.ranks[from]
	op, other, data := r.call[0], int(r.call[1]), r.call[2:]
	if op == receive {
		if i := slices.IndexFunc(r.inbox, func(m message) bool { return m.from == other }); i >= 0 {
			r.answer(Success(r.inbox[i].data))
			r.inboxBytes -= len(r.inbox[i].data) + messageOverhead
			r.inbox = slices.Delete(r.inbox, i, i+1)
			return
		}
	}
	if op >= barrier {
		other = max(slices.IndexFunc(h.ranks, func(r rank) bool { return r.exited }), 0)
	}
	switch to := &h.ranks[other]; {
	case to.exited:
		r.answer(Failure("rank %d has ended, or its node is lost", other))
	case op == send && to.inboxBytes+len(data)+messageOverhead <= maxInboxBytes:
		to.inbox, to.inboxBytes = append(to.inbox, message{from, data}), to.inboxBytes+len(data)+messageOverhead
		r.answer(Success(nil))
	case op == allGather && !slices.ContainsFunc(h.ranks, func(x rank) bool {
		return x.call == nil || x.call[0] != op
	}):
		h.answerAllLocked(h.joinLocked())
	case op >= barrier && !slices.ContainsFunc(h.ranks, func(x rank) bool {
		return len(x.call) != len(r.call) || x.call[0] != op
	}):
		h.answerAllLocked(h.sumLocked())
	}
}

// sumLocked adds the ranks' float32 vectors in rank order, so that the result is bit-for-bit reproducible. A barrier
// is an all-reduce of empty vectors.
func (h *Hub) sumLocked() []byte {
	at := func(b []byte) float32 { return math.Float32frombits(binary.LittleEndian.Uint32(b)) }
	reply := Success(h.ranks[0].call[2:])
	for _, r := range h.ranks[1:] {
		for sum, add := reply[1:], r.call[2:]; len(add) >= 4; sum, add = sum[4:], add[4:] {
			binary.LittleEndian.PutUint32(sum, math.Float32bits(at(sum)+at(add)))
		}
	}
	return reply
}

// joinLocked concatenates the ranks' messages in rank order.
func (h *Hub) joinLocked() []byte {
	var joined []byte
	for _, r := range h.ranks {
		joined = append(joined, r.call[2:]...)
	}
	if len(joined) > maxMessage {
		return Failure("all-gather: the messages have %d bytes together, but the limit is %d", len(joined), maxMessage)
	}
	return Success(joined)
}
