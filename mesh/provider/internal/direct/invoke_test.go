package direct

import (
	"context"
	"testing"

	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

func TestReplyCacheNeverTreatsAnOldCallAsNew(t *testing.T) {
	var r replyCache
	q := wire.InvokeRequest{Seq: 2, Repeat: true}
	first := r.lookup(q)
	if first == nil || r.lookup(q) != first {
		t.Fatal("a repeated call is not recognised")
	}
	if r.lookup(wire.InvokeRequest{Seq: 1}) != nil {
		t.Error("a delayed call would run after its successor")
	}
	for i := range maxSlots {
		r.lookup(wire.InvokeRequest{Slot: [16]byte{1, byte(i)}, Seq: 1})
	}
	if len(r.slots) != maxSlots || r.lookup(q) != nil {
		t.Errorf("%d slots are cached, and an evicted call is %v", len(r.slots), r.lookup(q))
	}
}

// A stalledLease takes no request, and answers none.
type stalledLease struct {
	Lease
	waiting int32
	done    chan struct{}
}

type noResponse struct{ Response }

func (noResponse) Data() <-chan []byte { return nil }

func (l *stalledLease) Done() <-chan struct{}          { return l.done }
func (*stalledLease) Requests() chan<- sandbox.Request { return nil }

func (l *stalledLease) CountWaiting(change int32) int32 {
	l.waiting += change
	return l.waiting
}

func (*stalledLease) NewRequest(_, _ []byte) (sandbox.Request, Response, error) {
	return sandbox.Request{}, noResponse{}, nil
}

func TestCallOutcomes(t *testing.T) {
	l := &stalledLease{done: make(chan struct{})}
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	var call serviceCall
	if _, err := call.run(cancelled, l, wire.InvokeRequest{}); err == nil || call.answer != nil {
		t.Errorf("a cancelled call was not withdrawn: %v", err)
	}
	l.waiting = MaxWaiting
	if rep, _ := call.run(t.Context(), l, wire.InvokeRequest{}); rep.Outcome != wire.CallBusy {
		t.Errorf("outcome with a full queue = %v", rep.Outcome)
	}
	l.waiting = 0
	close(l.done)
	if rep, _ := call.run(t.Context(), l, wire.InvokeRequest{}); rep.Outcome != wire.CallNotRun {
		t.Errorf("outcome after the lease = %v", rep.Outcome)
	}
	call.answer = noResponse{}
	if _, err := call.run(t.Context(), l, wire.InvokeRequest{}); !wire.Is(err, wire.NotFound) {
		t.Errorf("a call that the task took and never answered: %v", err)
	}
}

func TestPunchTargets(t *testing.T) {
	q := wire.PunchRequest{Observed: []string{"127.0.0.1:2000", "192.0.2.1:2000"}, Claimed: []string{"127.0.0.1:2001"}}
	if got := new(leasePaths).targets(q, false); len(got) != 0 {
		t.Errorf("targets from a remote gateway = %v", got)
	}
	if got := new(leasePaths).targets(q, true); len(got) != 1 || got[0].String() != q.Observed[0] {
		t.Errorf("targets from a local gateway = %v", got)
	}
}
