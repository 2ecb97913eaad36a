package gateway

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// A fraud describes how a dishonest provider responds to Start. It can alter the receipt, its signer or the manifest,
// or replace the whole event stream.
type fraud struct {
	receipt  func(*record.Receipt)
	manifest record.Manifest
	sealed   func([]byte) []byte // alters the sealed manifest before it is sent
	wrongKey bool                // sign the receipt with an unrelated key
	stream   func(ctx context.Context, send func(wire.LeaseEvent) error) error
}

// fraudulentStart returns a Start handler that behaves as s describes.
func (v *fakeProvider) fraudulentStart(
	s fraud,
) func(context.Context, wire.Caller, wire.StartRequest, func(wire.LeaseEvent) error) error {
	return func(ctx context.Context, _ wire.Caller, q wire.StartRequest, send func(wire.LeaseEvent) error) error {
		v.starts.Add(1)
		if s.stream != nil {
			return s.stream(ctx, send)
		}
		plain, err := record.Encode(s.manifest)
		if err != nil {
			return err
		}
		sealed, err := identity.NewSealer().Seal(plain, wire.SealManifest, v.gateway.cfg.Key.PublicKey())
		if err != nil {
			return err
		}
		l := q.Lease.Value
		r := record.Receipt{Lease: q.Lease.Ref(), Job: l.Job, Shard: l.Shard,
			Attempt: l.Attempt, Inputs: record.Body{}.InputsRef(), Module: module.Ref,
			Outputs: blob.Sum(sealed), Device: testGPU, End: record.Exited,
			Usage: record.Usage{Meter: record.CPUTime, Work: 5e8}}
		if s.receipt != nil {
			s.receipt(&r)
		}
		key := v.key
		if s.wrongKey {
			key = newKey(v.t)
		}
		signed := sign(v.t, key, r)
		if s.sealed != nil {
			sealed = s.sealed(sealed)
		}
		return send(wire.LeaseEvent{Receipt: &signed, Manifest: sealed})
	}
}

// The cheapest provider cheats in various ways. In every case it is not paid, and the job finishes on the honest
// provider.
func TestDishonestProviderIsNotPaid(t *testing.T) {
	lostBlob := record.Blob{Ref: record.Ref{8}, Size: 5}
	for name, s := range map[string]fraud{
		"another lease":             {receipt: func(r *record.Receipt) { r.Lease[0]++ }},
		"another job":               {receipt: func(r *record.Receipt) { r.Job[0]++ }},
		"nonexistent shard":         {receipt: func(r *record.Receipt) { r.Shard = 1 << 31 }},
		"wrong signer":              {wrongKey: true},
		"maximum work":              {receipt: func(r *record.Receipt) { r.Usage.Work = 1<<64 - 1 }},
		"impossible amount of work": {receipt: func(r *record.Receipt) { r.Usage.Work = 3600e9 }},
		"stdout not uploaded":       {manifest: record.Manifest{Stdout: lostBlob}},
		"file not uploaded":         {manifest: record.Manifest{Outputs: []record.Output{{Name: "a", Blob: lostBlob}}}},
		"path traversal": {
			manifest: record.Manifest{Outputs: []record.Output{{Name: "../a", Blob: record.Blob{}}}},
		},
		"another manifest": {sealed: func(b []byte) []byte { return append(b, 0) }},
		"no manifest":      {sealed: func([]byte) []byte { return nil }},
		"undecodable manifest": {receipt: func(r *record.Receipt) {
			r.Outputs = blob.Sum([]byte("x"))
		}, sealed: func([]byte) []byte { return []byte("x") }},
		"no end": {receipt: func(r *record.Receipt) { r.End = 0 }},
		"receipt for a lost run": {receipt: func(r *record.Receipt) {
			r.End, r.Outputs = record.NodeLost, record.Ref{}
		}},
		"reports the run as lost": {stream: func(_ context.Context, send func(wire.LeaseEvent) error) error {
			return send(wire.LeaseEvent{Lost: "x"})
		}},
		"refuses the lease": {stream: func(context.Context, func(wire.LeaseEvent) error) error {
			return wire.Refuse(wire.NotFound, "what lease?")
		}},
		"disconnects without a receipt": {
			stream: func(context.Context, func(wire.LeaseEvent) error) error { return nil },
		},
		"never responds": {stream: func(ctx context.Context, _ func(wire.LeaseEvent) error) error {
			<-ctx.Done()
			return ctx.Err()
		}},
		"oversized event": {stream: func(_ context.Context, send func(wire.LeaseEvent) error) error {
			return send(wire.LeaseEvent{Channel: wire.Stdout, Data: bytes.Repeat([]byte("x"), receipt.MaxEventData+1)})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTestMesh(t)
				liar, honest := &fakeProvider{ask: 1000}, &fakeProvider{ask: 2000}
				liar.open(c)
				honest.open(c)
				wire.HandleStream(liar.mux, wire.Start, liar.fraudulentStart(s))
				q := c.request(1)
				if _, err := c.submit(q); err != nil {
					t.Fatal(err)
				}
				kinds, last := c.end(q)
				if last.Reason != record.Finished || last.Err != nil {
					t.Errorf("ended with %v, %v after %v", last.Reason, last.Err, kinds)
				}
				if liar.starts.Load() == 0 || c.earned(liar.key.ID()) != 0 || c.earned(honest.key.ID()) == 0 ||
					honest.starts.Load() != 1 {
					t.Errorf("the dishonest provider ran %d times and earned %v; the honest one ran %d times and earned %v",
						liar.starts.Load(), c.earned(liar.key.ID()),
						honest.starts.Load(), c.earned(honest.key.ID()))
				}
				if b := c.earned(c.tenant.ID()); b+c.earned(honest.key.ID()) != 5*record.Credit {
					t.Errorf("the tenant has %v", b)
				}
			})
		})
	}
}

// A provider cannot keep a task forever by sending heartbeats. The gateway gives up on the provider an hour after the
// job's time limit.
func TestEndlessRunIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestMesh(t)
		liar, honest := &fakeProvider{ask: 1000}, &fakeProvider{ask: 2000}
		liar.open(c)
		honest.open(c)
		wire.HandleStream(liar.mux, wire.Start,
			liar.fraudulentStart(fraud{stream: func(ctx context.Context, send func(wire.LeaseEvent) error) error {
				for ctx.Err() == nil {
					if err := send(wire.LeaseEvent{Beat: true}); err != nil {
						return err
					}
					time.Sleep(2 * time.Second)
				}
				return ctx.Err()
			}}))
		q := c.request(1)
		j := q.Job.Value
		j.Expires = record.At(time.Now().Add(3 * time.Hour))
		q.Job = sign(t, c.tenant, j)
		if _, err := c.submit(q); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour + 30*time.Second)
		if c.gateway.Busy() != 1 || honest.starts.Load() != 0 {
			t.Error("the gateway gave up on the run too early")
		}
		time.Sleep(40 * time.Second)
		honest.advertise(2)
		time.Sleep(5 * time.Second)
		if c.gateway.Busy() != 0 || c.earned(liar.key.ID()) != 0 || c.earned(honest.key.ID()) == 0 {
			t.Errorf("%d jobs are open, and the honest provider ran %d times", c.gateway.Busy(), honest.starts.Load())
		}
	})
}

// Providers that do not respond to a solicitation delay the auction only by the bid timeout.
func TestSilentBiddersDoNotStallAuction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestMesh(t)
		for range 5 {
			v := &fakeProvider{ask: 1000}
			v.open(c)
			wire.Handle(v.mux, wire.Solicit,
				func(ctx context.Context, _ wire.Caller, _ wire.Solicitation) (wire.BidReply, error) {
					<-ctx.Done()
					return wire.BidReply{}, ctx.Err()
				})
		}
		honest := &fakeProvider{ask: 2000}
		honest.open(c)
		q := c.request(0)
		begin := time.Now()
		if _, err := c.submit(q); err != nil {
			t.Fatal(err)
		}
		c.end(q)
		if d := time.Since(begin); d > 2*fleet.BidTimeout || c.earned(honest.key.ID()) == 0 {
			t.Errorf("after %v the responsive provider has earned %v", d, c.earned(honest.key.ID()))
		}
	})
}
