package replica

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
)

// A module takes calls from only one pool, because it numbers them. Other processes therefore send their streams to
// that pool, which queues them like its own. The paths carry a version, because the processes may be of different
// releases.
const borrowPath, streamPath = "/1/borrow", "/1/stream"

// borrowerOwner is the owner under which borrowers share the slots with API keys.
const borrowerOwner = "local command"

// A loanRequest asks for a replica, or runs a stream on one.
type loanRequest struct {
	Model []byte // the catalogue entry as JSON
	Avoid []record.NodeID

	Start      protocol.Start
	Pixels     []byte
	MaxResult  int // zero unless the request is a task
	Background bool
}

// A loanReply describes the replica, or carries one event of a stream or its failure.
type loanReply struct {
	Job  string
	Node record.NodeID
	Rate record.Amount

	Event   protocol.Event
	Cost    apikey.Picocredits
	Error   string
	Crashed bool // the stream has crashed the module
}

// Lend returns the handler through which other pools Borrow this pool's replicas. Their work is charged to this pool's
// jobs, so only the same account may be able to reach the handler.
func (p *Pool) Lend() http.Handler {
	const maxBody = protocol.MaxTask + protocol.MaxPixelBytes + 4<<20
	mux := http.NewServeMux()
	for path, serve := range map[string]func(context.Context, loanRequest, *catalogue.Entry, func(loanReply)){
		borrowPath: p.lendReplica, streamPath: p.runLentStream,
	} {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
			var q loanRequest
			var model catalogue.Entry
			body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
			if err != nil || cbor.Unmarshal(body, &q) != nil || json.Unmarshal(q.Model, &model) != nil {
				http.Error(w, "the request is malformed", http.StatusBadRequest)
				return
			}
			serve(r.Context(), q, &model, func(reply loanReply) {
				// A write fails only if the borrower has gone, which also cancels the request's context.
				_ = cbor.NewEncoder(w).Encode(reply)
				_ = http.NewResponseController(w).Flush()
			})
		})
	}
	return mux
}

// lendable returns this pool's name for a model, and the job of one of its own replicas of it.
func (p *Pool) lendable(model *catalogue.Entry, avoid []record.NodeID) (name string, job Job, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, route := range p.routes {
		for _, r := range route.service.replicas {
			running, _ := r.model.Member(name)
			isUp := (r.healthy() || r.late()) && !r.draining && r.job.lender == ""
			if isUp && running != nil && running.Same(model) && route.model.Same(model) &&
				!slices.Contains(avoid, r.job.Node) {
				return name, r.job, true
			}
		}
	}
	return "", Job{}, false
}

// lendReplica describes a replica of a model repeatedly, as a heartbeat, and returns once the pool has none.
func (p *Pool) lendReplica(ctx context.Context, q loanRequest, model *catalogue.Entry, send func(loanReply)) {
	_, job, ok := p.lendable(model, q.Avoid)
	for ok {
		send(loanReply{Job: job.Name, Node: job.Node, Rate: job.Rate})
		if !delay.Sleep(ctx, retryPause) {
			return
		}
		_, job, ok = p.lendable(model, nil)
	}
}

// runLentStream sends the events of a borrower's stream. It starts no replica for it, because the borrower should pay
// for the loading.
func (p *Pool) runLentStream(ctx context.Context, q loanRequest, model *catalogue.Entry, send func(loanReply)) {
	var group *RequestGroup
	err := ErrFull
	for errors.Is(err, ErrFull) {
		group, err = p.admitLent(q, model)
		if errors.Is(err, ErrFull) && !delay.Sleep(ctx, retryPause) {
			return
		}
	}
	if err == nil {
		defer group.Close()
	}
	for ended := false; !ended && err == nil; {
		var events []Event
		events, err = group.Next(ctx, nil)
		for _, ev := range events {
			send(loanReply{Event: ev.Event, Cost: ev.Cost})
			ended = ended || ev.Kind >= protocol.Stopped
		}
	}
	if err != nil {
		send(loanReply{Error: err.Error(), Crashed: errors.Is(err, ErrCrashed)})
	}
}

// admitLent admits a borrower's request to this pool, and has its cost added to p.lent. It returns errLoanEnded if the
// model can no longer be lent.
func (p *Pool) admitLent(q loanRequest, model *catalogue.Entry) (*RequestGroup, error) {
	name, _, ok := p.lendable(model, nil)
	if !ok {
		return nil, errLoanEnded
	}
	group := newRequestGroup(Caller{Owner: borrowerOwner, Background: q.Background,
		Charge: func(cost apikey.Picocredits) error {
			p.lent += cost // The pool's lock is held while a group is charged.
			return nil
		}})
	st := group.add(q.Start.Request)
	st.Written, st.pixels = q.Start.Written, q.Pixels
	if q.MaxResult > 0 {
		st.transfer, st.maxResult = new(transfer), q.MaxResult
	}
	return p.admit(name, group)
}

// Loans returns the cost of the work that this pool's replicas have done for other pools, and that of the work that
// borrowed replicas have done for this pool.
func (p *Pool) Loans() (lent, borrowed apikey.Picocredits) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lent, p.borrowed
}
