package provider

import (
	"context"
	"io"
	"math"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A pipe opens in-memory streams to one blob store.
type pipe struct {
	to   *blob.Store
	from record.NodeID
}

func (p pipe) Open(ctx context.Context, _ record.NodeID, _ string) (io.ReadWriteCloser, error) {
	here, there := net.Pipe()
	go p.to.Serve(context.WithoutCancel(ctx), p.from, there)
	return here, nil
}

// A gateway that is out of space still gets the receipt, and can fetch the outputs from the provider later.
func TestFullGateway(t *testing.T) {
	yes := func(record.NodeID, record.Ref, bool) bool { return true }
	for name, c := range map[string]blob.Config{
		"disk":  {May: yes, Size: 100},
		"share": {May: yes, Room: func(record.NodeID, record.Ref, int64) bool { return false }},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestProvider(t, 1)
			gateway, err := blob.Open("", nil, c)
			if err != nil {
				t.Fatal(err)
			}
			if p.cfg.Blobs, err = blob.Open("", pipe{gateway, p.cfg.Key.ID()}, blob.Config{}); err != nil {
				t.Fatal(err)
			}
			out, err := p.cfg.Blobs.PutBytes(make([]byte, 5000))
			if err != nil {
				t.Fatal(err)
			}
			me := newKey(t).ID()
			l := &lease{
				signed:     signed(t, record.Lease{Bid: signed(t, record.Bid{})}),
				job:        signed(t, record.Job{Delegate: me, Check: record.CheckSample}),
				supervisor: newSupervisor(me, 0),
			}
			sealed := []byte("sealed")
			r := record.Receipt{Lease: l.signed.Ref()}
			r.Outputs = blob.Sum(sealed)
			e, err := p.executor.deliver(t.Context(), l, r, []record.Ref{out}, sealed)
			if err != nil || e.Receipt == nil || e.Receipt.Value.Outputs != r.Outputs || gateway.Has(out) {
				t.Fatalf("deliver returned %+v, %v", e, err)
			}
			if !p.MayRead(me, out) || !p.MayRead(me, r.Outputs) {
				t.Error("the outputs are served only for as long as the lease is in the table")
			}
			p.owed.Drop(l.signed.Ref())
			p.leases.all[l.signed.Ref()] = l
			l.result.delivered = true
			if !p.MayRead(me, out) || !p.MayRead(me, r.Outputs) || p.MayRead(record.NodeID{9}, out) {
				t.Error("want the gateway, and no other peer, to be able to read the outputs")
			}
			if l.expiry() < l.result.endedAt+undeliveredTTL {
				t.Error("the lease expires too soon for the gateway to fetch its outputs")
			}
		})
	}
}

func TestCheckedServiceDoesNotRunAgainUnderALeaseThatHasResponded(t *testing.T) {
	for features, want := range map[record.Features]bool{0: true, record.FeatureParts: false} {
		job := record.Job{Check: record.CheckSample, Needs: record.Needs{Features: features}}
		l := &lease{job: signed(t, job)}
		if !l.mayRunAgain() {
			t.Errorf("with the features %v, a task without requests may not run again", features)
		}
		l.newRequest([]byte("request"), nil)
		if got := l.mayRunAgain(); got != want {
			t.Errorf("with the features %v, mayRunAgain = %v after a request", features, got)
		}
	}
}

// NaN and infinite metrics are omitted from the manifest.
func TestNonFiniteMetricsAreOmitted(t *testing.T) {
	p := newTestProvider(t, 1)
	tenant := newKey(t)
	job, err := record.Sign(tenant, record.Job{})
	if err != nil {
		t.Fatal(err)
	}
	res := sandbox.Result{
		Metrics: []sandbox.Metric{
			{Name: "a", Value: math.NaN()}, {Name: "b", Value: 2}, {Name: "c", Value: math.Inf(1)},
		},
	}
	sealed, err := p.executor.manifest(&run{}, &lease{job: job}, res)
	if err != nil {
		t.Fatal(err)
	}
	opener, err := identity.NewOpener(tenant)
	if err != nil {
		t.Fatal(err)
	}
	plain, err := opener.Open(sealed, wire.SealManifest)
	if err != nil {
		t.Fatal(err)
	}
	var m record.Manifest
	if err := record.Decode(plain, &m); err != nil || len(m.Metrics) != 1 || m.Metrics[0].Name != "b" {
		t.Errorf("metrics %+v, %v", m.Metrics, err)
	}
}

// Progress events are rate-limited, and the latest one is retained.
func TestProgressFlood(t *testing.T) {
	l := &lease{feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{}}}
	c := make(chan *wire.LeaseEvent, maxQueued)
	l.feed.subscribers[c] = true
	begin := time.Now()
	for i := range 100_000 {
		l.publish(wire.LeaseEvent{Done: uint64(i)})
	}
	if most := int(time.Since(begin)/progressInterval) + 2; len(c) > most || len(c) == 0 || l.feed.last.Done != 99_999 {
		t.Errorf("sent %d events, want at most %d; the latest is %d", len(c), most, l.feed.last.Done)
	}
}

func TestLastProgressPrecedesTheReceipt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // The fake clock stands still, so the rate limit holds back the second report.
		events := make(chan *wire.LeaseEvent, maxQueued)
		l := &lease{feed: feed{subscribers: map[chan *wire.LeaseEvent]bool{events: true}}, finish: make(chan struct{})}
		l.publish(wire.LeaseEvent{Done: 21, Total: 24})
		l.publish(wire.LeaseEvent{Done: 24, Total: 24})
		l.result.end = &wire.LeaseEvent{Receipt: &record.Signed[record.Receipt]{}}
		close(l.finish)
		var got []wire.LeaseEvent
		err := l.relay(t.Context(), events, func(e wire.LeaseEvent) error {
			got = append(got, e)
			return nil
		})
		if err != nil || len(got) != 3 || got[0].Done != 21 || got[1].Done != 24 || got[2].Receipt == nil {
			t.Errorf("received %+v, %v; want 21 steps, 24 steps and the receipt", got, err)
		}
	})
}
