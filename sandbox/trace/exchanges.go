package trace

import (
	"io"
	"iter"
)

// An Exchange is a request to a service, and the response that was sent for it.
type Exchange struct {
	Request, Response []byte
	Step              uint64 // of the response
	First             bool   // it is the first exchange of its run
}

// Exchanges yields the exchanges in a list of events, and then any error. As in a run, a response answers the latest
// request, and further responses to that request are dropped.
func Exchanges(events io.Reader) iter.Seq2[Exchange, error] {
	return func(yield func(Exchange, error) bool) {
		x, unanswered := Exchange{First: true}, false
		for e, err := range All(events) {
			switch {
			case err != nil:
				yield(Exchange{}, err)
				return
			case e.Kind == Resume:
				x.First = true
			case e.Kind == Request:
				x.Request, unanswered = e.Data, true
			case e.Kind == Response && unanswered:
				x.Response, x.Step = e.Data, e.Step
				if !yield(x, nil) {
					return
				}
				x.First, unanswered = false, false
			}
		}
	}
}
