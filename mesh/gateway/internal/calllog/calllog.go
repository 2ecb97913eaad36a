// Package calllog is a gateway's write-ahead log of the calls that a durable service has answered and not yet saved.
//
// A change is on disk when Add returns. A Log is safe for concurrent use, and calls no other part of the gateway.
package calllog

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// maxBytes limits the calls that a log holds. Further callers wait for a snapshot.
const maxBytes = 8 << 20

// callOverhead is the approximate size in bytes of a call without its request.
const callOverhead = 128

// A History says how far a service's callers have got.
type History struct {
	// Answered is the number of the last call that is known to have run.
	Answered uint64 `cbor:"1,keyasint,omitempty"`
	// Session and First describe the latest session. While it IsOpen, its caller may have had later replies.
	Session uint64 `cbor:"2,keyasint,omitempty"`
	First   uint64 `cbor:"3,keyasint,omitempty"`
	IsOpen  bool   `cbor:"4,keyasint,omitempty"`
	// Losses counts the lost leases that the session is known to have outlasted, and Accepted those whose missing calls a
	// caller has given up.
	Losses   uint32 `cbor:"5,keyasint,omitempty"`
	Accepted uint32 `cbor:"6,keyasint,omitempty"`
	// Differs is the number of a call that has had another reply when it was repeated, or zero.
	Differs uint64 `cbor:"7,keyasint,omitempty"`
}

// Missing says why a service that needs the call next may not follow from its answered calls, given the number of
// leases that it has lost. It returns "" if the service does.
func (h History) Missing(next uint64, losses uint32) string {
	switch {
	case h.Differs != 0:
		return fmt.Sprintf("two providers have given different replies to call %d, so one is faulty", h.Differs)
	case next <= h.Answered:
		return fmt.Sprintf("the service has lost its provider and a caller, and with them its calls from %d on", next)
	case h.IsOpen && losses > h.Losses:
		return "the service has lost its provider and its last caller, and may have lost calls with them"
	}
	return ""
}

// A Call is a kept call and its session.
type Call struct {
	wire.KeptCall `cbor:"1,keyasint"`
	Session       uint64 `cbor:"2,keyasint"`
	First         uint64 `cbor:"3,keyasint"`
}

// HasReply reports whether the call's caller has had its reply.
func (c Call) HasReply() bool { return c.Reply != [sha256.Size]byte{} }

// A change replaces the history, drops the calls from a number on unless that is zero, and then adds calls.
type change struct {
	History  History         `cbor:"1,keyasint"`
	DropFrom uint64          `cbor:"2,keyasint,omitempty"`
	Calls    map[uint64]Call `cbor:"3,keyasint,omitempty"`
}

// A Log holds the kept calls of one service.
type Log struct {
	mu      sync.Mutex
	file    file
	history History
	calls   map[uint64]Call
	bytes   int
	saved   uint64 // the calls up to this number are forgotten
}

// Open returns the log of a job, which is empty at first.
func Open(e *env.Env, job record.Ref) (*Log, error) {
	l := &Log{file: newFile(e, job), calls: map[uint64]Call{}}
	if err := l.file.read(l.apply); err != nil {
		return nil, fmt.Errorf("call: read the service's unsaved calls: %w", err)
	}
	return l, nil
}

func (l *Log) apply(c change) {
	l.history = c.History
	if c.DropFrom != 0 {
		l.drop(func(number uint64) bool { return number >= c.DropFrom })
	}
	for number, call := range c.Calls {
		if was, ok := l.calls[number]; ok {
			l.bytes -= len(was.Data) + callOverhead
		}
		l.calls[number] = call
		l.bytes += len(call.Data) + callOverhead
	}
}

func (l *Log) drop(isGone func(number uint64) bool) {
	maps.DeleteFunc(l.calls, func(number uint64, c Call) bool {
		if isGone(number) {
			l.bytes -= len(c.Data) + callOverhead
		}
		return isGone(number)
	})
}

// History returns how far the service's callers have got.
func (l *Log) History() History {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.history
}

// At returns a call that the service must have, if the log holds it.
func (l *Log) At(number uint64) (Call, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c, ok := l.calls[number]
	return c, ok && number <= l.history.Answered && l.history.Differs == 0
}

// Has reports whether At would return a call.
func (l *Log) Has(number uint64) bool {
	_, ok := l.At(number)
	return ok
}

// HasRoomFor reports whether the log can hold a session's calls, none of which may be large.
func (l *Log) HasRoomFor(q wire.KeptCalls) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	bytes := l.bytes
	for _, c := range q.Calls {
		if _, digest, ok := trace.OpenEnvelope(c.Data); !ok || digest.IsLarge() {
			return false
		}
		bytes += len(c.Data) + callOverhead
	}
	return bytes <= maxBytes
}

// Covers reports whether a session's answered calls need nothing more from their caller, given the number of saved
// calls. That includes a session whose loss another caller has accepted.
func (l *Log) Covers(q wire.KeptCalls, saved uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if q.Losses < l.history.Accepted {
		return true
	}
	for number := max(q.From, saved+1, l.saved+1); number <= q.Answered; number++ {
		if l.calls[number].Session != q.Session || q.Session == 0 {
			return false
		}
	}
	return true
}

// Add records an event of a session. It is idempotent, and changes nothing if it fails.
func (l *Log) Add(q wire.KeptCalls) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.changeFor(q)
	if c.History == l.history && c.DropFrom == 0 && len(c.Calls) == 0 {
		return nil
	}
	if err := l.file.append(c); err != nil {
		return &wire.Error{Code: wire.Funds, Text: "call: the gateway cannot store the service's calls: " + err.Error(),
			Next: "have its operator free some disk space"}
	}
	l.apply(c)
	return nil
}

// changeFor returns what an event changes.
func (l *Log) changeFor(q wire.KeptCalls) change {
	c := change{History: l.history}
	h := &c.History
	switch {
	case q.Losses < h.Accepted: // The event belongs to calls that have been given up.
	case q.Event == wire.LossAccepted:
		*h = History{Answered: q.Answered, Accepted: q.Losses}
		c.DropFrom = q.Answered + 1
	case q.Event == wire.RepliesDiffer:
		h.Differs = q.From
	case q.Event == wire.SessionActive && q.First > h.First:
		h.Session, h.First, h.IsOpen, h.Losses = q.Session, q.First, true, q.Losses
		h.Answered = max(h.Answered, q.First-1)
		c.DropFrom = h.Answered + 1 // An earlier session has sent those calls, but they have not run.
	case q.Event == wire.SessionActive && q.Session == h.Session:
		h.Losses = max(h.Losses, q.Losses)
	case q.Event == wire.SessionEnded:
		if q.First > h.First && q.Answered >= q.First { // This gateway has missed the session's beginning.
			h.Session, h.First = q.Session, q.First
		}
		h.IsOpen = h.IsOpen && q.Session != h.Session
		h.Answered = max(h.Answered, q.Answered)
		c.Calls = l.newCalls(q, q.Session == h.Session)
	}
	return c
}

// newCalls returns those of a session's calls that the log lacks. A call without a reply may have lost its number to
// a later session, so it counts only if there is none.
func (l *Log) newCalls(q wire.KeptCalls, isLatest bool) map[uint64]Call {
	calls := map[uint64]Call{}
	for i, kept := range q.Calls {
		number, c := q.From+uint64(i), Call{kept, q.Session, q.First}
		if number > l.saved && l.calls[number].Session != q.Session && (isLatest || number <= q.Answered) {
			calls[number] = c
		}
	}
	return calls
}

// Forget drops the calls up to a number, which a snapshot holds.
func (l *Log) Forget(saved uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if saved <= l.saved {
		return
	}
	l.saved = saved
	l.drop(func(number uint64) bool { return number <= saved })
	if l.file.changes > 1 {
		_ = l.file.replace(change{History: l.history, Calls: l.calls}) // The longer file is as good.
	}
}

// Delete removes the log of a service that has ended.
func (l *Log) Delete() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.file.remove()
}
