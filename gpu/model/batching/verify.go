package batching

import (
	"errors"
	"iter"
	"slices"

	"idlemesh/gpu/model/protocol"
)

// Exchanges yields the encoded calls to a replica, each with its reply.
type Exchanges = iter.Seq2[[]byte, []byte]

// A Completion is a request, and the events that a replica claims for it. They stop early if it was cancelled.
type Completion struct {
	Start  protocol.Start
	Events []protocol.Event
	Pixels []byte // of the request's images
}

// ErrImpossibleReply is returned for a reply that no engine gives, whatever its model computes.
var ErrImpossibleReply = errors.New("a reply answers a request that was not made")

// DrawCompletions returns some of the completions in a replica's exchanges, which it reads twice. The callback gets
// their number, and returns the indexes of those that are wanted.
func DrawCompletions(exchanges Exchanges, draw func(n int) []int) ([]Completion, error) {
	// The first pass finds the starts that have events of their own.
	var answered, ambiguous []bool
	err := walk(exchanges, func(_ protocol.Start, _ []byte, replaces int) {
		answered = append(answered, false)
		ambiguous = append(ambiguous, replaces >= 0)
		if replaces >= 0 {
			ambiguous[replaces] = true
		}
	}, func(start int, _ protocol.Event) { answered[start] = true })
	if err != nil {
		return nil, err
	}
	var usable []int
	for i := range answered {
		if answered[i] && !ambiguous[i] {
			usable = append(usable, i)
		}
	}
	drawn := draw(len(usable))
	list, wanted := make([]Completion, len(drawn)), map[int]*Completion{}
	for i, index := range drawn {
		wanted[usable[index]] = &list[i]
	}
	starts := 0
	return list, walk(exchanges, func(s protocol.Start, pixels []byte, _ int) {
		if c := wanted[starts]; c != nil {
			c.Start, c.Pixels = s, pixels
		}
		starts++
	}, func(start int, ev protocol.Event) {
		if c := wanted[start]; c != nil {
			c.Events = append(c.Events, ev)
		}
	})
}

// walk visits the starts that an engine accepts, and their events other than protocol.Read. Starts are numbered from
// zero. A start replaces the earlier one with its ID, or -1 if there is none since the last reset.
func walk(
	exchanges Exchanges, started func(s protocol.Start, pixels []byte, replaces int),
	emitted func(start int, ev protocol.Event),
) error {
	byID, starts, lastCall := map[uint64]int{}, 0, uint64(0)
	var pending uploads
	for sent, received := range exchanges {
		call, err := protocol.Decode[protocol.Call](sent)
		if err != nil {
			continue
		}
		reply, _ := protocol.Decode[protocol.Reply](received) // The server uses nothing of a reply that it cannot decode.
		if call.Number <= lastCall && len(reply.Events) > 0 {
			return ErrImpossibleReply
		} else if call.Number <= lastCall {
			continue
		}
		lastCall = call.Number
		if call.Reset {
			clear(byID)
		}
		pending.receive(call, func(s protocol.Start, pixels []byte) {
			earlier, reused := byID[s.ID]
			if !reused {
				earlier = -1
			}
			started(s, pixels, earlier)
			byID[s.ID], starts = starts, starts+1
		})
		for _, ev := range reply.Events {
			if start, known := byID[ev.ID]; !known {
				return ErrImpossibleReply
			} else if ev.Kind != protocol.Read {
				emitted(start, ev)
			}
		}
	}
	return nil
}

// Verify reports whether the engine gives a completion's events for its request. The claimed tokens are the draft, so
// each pass verifies many of them. The engine must have no other sequences.
func (e *Engine) Verify(c Completion) (bool, error) {
	defer e.remove(func(*sequence) bool { return true })
	e.events, e.Speculation, e.claimed = nil, Speculation{}, slices.Clone(c.Start.Written)
	for _, ev := range c.Events {
		if ev.Kind != protocol.Wrote || ev.Token < 0 || int(ev.Token) >= e.model.Vocab {
			break
		}
		e.claimed = append(e.claimed, ev.Token)
	}
	e.start(c.Start, c.Pixels)
	for rest := c.Events; ; e.step() {
		if err := e.Err(); err != nil {
			return false, err
		}
		for _, ev := range e.events {
			if ev.Kind == protocol.Read {
				continue
			} else if !sameResult(ev, rest[0]) {
				return false, nil
			} else if rest = rest[1:]; len(rest) == 0 {
				return true, nil
			}
		}
		e.events = nil
		if len(e.sequences) == 0 {
			return false, nil // The replica claims events after the end.
		} else if len(e.schedule()) == 0 {
			return false, errors.New("the request does not fit in the KV cache")
		}
	}
}

// sameResult compares two events without the counts that depend on other sequences, and without the words of an error.
func sameResult(a, b protocol.Event) bool {
	encode := func(ev protocol.Event) []byte {
		ev.ID, ev.Seen, ev.Cached, ev.Work = 0, 0, 0, 0
		if ev.Kind >= protocol.Invalid {
			ev.Text = nil
		}
		ev.Text = append([]byte{}, ev.Text...) // Nil and empty are encoded differently.
		return protocol.Encode(protocol.Reply{Events: []protocol.Event{ev}})
	}
	return slices.Equal(encode(a), encode(b))
}
