package ordered

import (
	"bytes"
	"context"
	"crypto/sha256"
	"math/rand/v2"
	"sync"

	"idlemesh/sandbox/trace"
)

// A call is one request, from Caller.Call until the service has saved it.
type call struct {
	ctx      context.Context // passed to Caller.Call; nil once Call has its result
	done     chan result     // likewise
	envelope []byte
	large    []byte // the request, unless the envelope holds it

	sends      int               // attempts so far
	races      int               // sessions that it has failed to begin
	isAnswered bool              // since the service has last resumed
	replyHash  [sha256.Size]byte // hash of the reply's envelope, once it has come
}

// newCall returns a call with its own copy of the request. A large request is copied while it is being hashed.
func newCall(ctx context.Context, request []byte) *call {
	x := &call{ctx: ctx, done: make(chan result, 1)}
	if len(request) <= trace.MaxInline {
		x.envelope = trace.Enclose(request)
		return x
	}
	var copying sync.WaitGroup
	defer copying.Wait()
	copying.Go(func() { x.large = bytes.Clone(request) })
	x.envelope = trace.Enclose(request)
	return x
}

// size returns about how many bytes the call takes.
func (x *call) size() int { return len(x.envelope) + len(x.large) + callOverhead }

type result struct {
	reply []byte
	err   error
}

// isRepeat reports whether the call has already returned a reply, but was lost with the service's provider and must run
// again.
func (x *call) isRepeat() bool { return x.hasReply() && !x.isAnswered }

func (x *call) hasReply() bool { return x.replyHash != [sha256.Size]byte{} }

// finish gives Caller.Call its result, unless it has one.
func (x *call) finish(reply []byte, err error) {
	if x.done != nil {
		x.done <- result{reply, err}
	}
	x.ctx, x.done = nil, nil
}

// callOverhead is the approximate size in bytes of a call without its request.
const callOverhead = 128

// A session holds a caller's consecutive calls that the service has not saved. The numbers are in the order
// first ≤ base ≤ oldest ≤ unsent ≤ end().
type session struct {
	id     uint64
	first  uint64 // the number of the session's first call
	base   uint64 // the number of log[0]
	oldest uint64 // the lowest number that has no reply
	unsent uint64 // the lowest number that is not in flight
	log    []*call
	bytes  int // of the log

	answered uint64 // the highest number that has had a reply, or first-1
	losses   uint32 // see wire.BeginReply
}

func newSession(first uint64, losses uint32) *session {
	return &session{
		id: rand.Uint64() | 1, first: first, base: first, oldest: first, unsent: first, answered: first - 1, losses: losses,
	}
}

// end returns the number of the session's next new call.
func (s *session) end() uint64 { return s.base + uint64(len(s.log)) }

func (s *session) at(number uint64) *call { return s.log[number-s.base] }

func (s *session) add(x *call) {
	s.log = append(s.log, x)
	s.bytes += x.size()
}

// markAnswered records that a call has its reply.
func (s *session) markAnswered(number uint64) {
	s.at(number).isAnswered = true
	s.answered = max(s.answered, number)
	for s.oldest < s.end() && s.at(s.oldest).isAnswered {
		s.oldest++
	}
	s.unsent = max(s.unsent, s.oldest)
}

// rewind has the calls from a number on sent again, because the service lacks them.
func (s *session) rewind(number uint64) {
	for _, x := range s.log[number-s.base:] {
		x.isAnswered = false
	}
	s.oldest, s.unsent = number, number
}

// forget drops the answered calls up to a number.
func (s *session) forget(saved uint64) {
	for s.base <= saved && s.base < s.oldest {
		s.bytes -= s.log[0].size()
		s.log[0], s.log = nil, s.log[1:]
		s.base++
	}
}
