package replica

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
)

// loanTimeout is how long a lender may be silent about its replica. A process that is suspended stays silent.
const loanTimeout = 5 * time.Second

var errLoanEnded = errors.New("the process that shared its replica has stopped it, or does not respond")

// Borrow returns a Job for a Launcher that stands for another pool's replica of the model, given the URL of that pool's
// Lend handler. It reports false if the pool has none outside the nodes to avoid. The job ends with the other pool's
// last replica, and its streams then resume like those of a lost one.
func Borrow(ctx context.Context, url string, model *catalogue.Entry, avoid []record.NodeID) (Job, bool) {
	ctx, stop := context.WithCancel(ctx)
	silence := time.AfterFunc(loanTimeout, stop)
	defer silence.Stop() // Wait starts the timer again.
	replies, err := askLender(ctx, url+borrowPath, model, loanRequest{Avoid: avoid})
	var loan loanReply
	if err == nil {
		err = replies.Decode(&loan)
	}
	if err != nil {
		stop()
		return Job{}, false
	}
	const never = 100 * 365 * 24 * time.Hour // The lender renews the job.
	return Job{
		Name: loan.Job, Node: loan.Node, Rate: loan.Rate, Renew: time.Now().Add(never), Stop: stop, lender: url,
		Wait: func(ctx context.Context) error {
			defer context.AfterFunc(ctx, stop)()
			defer silence.Stop()
			for heard := true; heard; {
				silence.Reset(loanTimeout)
				heard = replies.Skip() == nil
			}
			return errLoanEnded
		},
	}, true
}

// askLender sends a request, and returns a decoder of its replies. The caller must cancel ctx to close the connection.
func askLender(ctx context.Context, url string, model *catalogue.Entry, q loanRequest) (_ *cbor.Decoder, err error) {
	if q.Model, err = json.Marshal(model); err != nil {
		return nil, err
	}
	body, err := cbor.Marshal(q)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { response.Body.Close() })
	if response.StatusCode != http.StatusOK {
		return nil, io.ErrUnexpectedEOF
	}
	return cbor.NewDecoder(response.Body), nil
}

// driveBorrowed forwards each stream of a borrowed replica to the lender, until the loan ends or ctx is cancelled.
func (r *replica) driveBorrowed(ctx context.Context) error {
	s, p := r.service, r.service.pool
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var forwarding sync.WaitGroup
	cancels := map[uint64]context.CancelFunc{} // The pool's lock guards it.
	for ctx.Err() == nil {
		p.mu.Lock()
		for _, id := range r.cancel {
			if cancel := cancels[id]; cancel != nil {
				cancel()
			}
		}
		r.cancel = nil
		for _, st := range r.streams {
			if st.sent {
				continue
			}
			q := st.loanRequestLocked()
			streamCtx, cancel := context.WithCancel(ctx)
			cancels[st.ID] = cancel
			forwarding.Go(func() {
				if err := r.forward(streamCtx, st, q); err != nil && streamCtx.Err() == nil {
					fail(err)
				}
				cancel()
				p.mu.Lock()
				defer p.mu.Unlock()
				delete(cancels, q.Start.ID)
			})
		}
		p.mu.Unlock()
		select {
		case <-r.wake:
		case <-ctx.Done():
		}
	}
	forwarding.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	s.used = time.Time{} // Only a request is worth loading the model for, and the lender may have had to give way.
	return context.Cause(ctx)
}

// loanRequestLocked marks a stream as sent, and returns the request that runs it from its last token.
func (st *stream) loanRequestLocked() loanRequest {
	st.sent = true
	st.seenHere = 0
	q := loanRequest{Start: st.Start, Pixels: st.pixels, MaxResult: st.maxResult, Background: st.group.background}
	q.Start.Written = slices.Clone(st.Written)
	if st.transfer != nil {
		*st.transfer = transfer{}
	}
	return q
}

// forward runs a stream at the lender, and delivers its events for as long as the stream stays on this replica.
func (r *replica) forward(ctx context.Context, st *stream, q loanRequest) error {
	replies, err := askLender(ctx, r.job.lender+streamPath, r.model, q)
	for err == nil {
		var reply loanReply
		if err = replies.Decode(&reply); err != nil {
			break
		}
		if reply.Error != "" && !reply.Crashed {
			return errors.New(reply.Error)
		}
		r.deliverBorrowed(st, q.Start.ID, reply)
		if reply.Crashed || reply.Event.Kind >= protocol.Stopped {
			return nil
		}
	}
	return errLoanEnded // The transport's error would show the URL, which is a secret.
}

// deliverBorrowed passes a lender's reply on to its stream. It counts the cost even if the stream has moved on since,
// in which case the reply is dropped.
func (r *replica) deliverBorrowed(st *stream, id uint64, reply loanReply) {
	p := r.service.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.borrowed += reply.Cost
	switch {
	case st.replica != r || st.ID != id:
		return
	case reply.Crashed:
		st.group.failLocked(fmt.Errorf("%w; see meshctl job logs %s", ErrCrashed, r.job.Name))
	default:
		st.deliverLocked(Event{Event: reply.Event, Cost: reply.Cost, Model: st.modelIn(r.model)})
	}
	if st.ended {
		r.service.assignLocked()
	}
}
