package gateway

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/author"
	"idlemesh/mesh/market"
	"idlemesh/mesh/verify"
	"idlemesh/mesh/wire"
)

// The reputation penalty for losing a dispute must be the inverse of the audit rate. One task in fifty is audited, so
// the penalty equals fifty lost leases.
func TestPenaltyIsInverseOfAuditRate(t *testing.T) {
	bad := market.Reputation{}.After(0, record.Entry{Resolve: &record.Resolve{Verdict: record.Upheld}}).Bad
	if share := verify.CheckRate(1<<20, 0, 0); bad*uint64(share) != 1e12 {
		t.Errorf("it counts as %d millionths of a lease, where %d in a million are audited", bad, share)
	}
}

// A dispute verdict counts against a provider exactly once, even if a keeper misbehaves while the gateway looks up
// the disputed lease.
func TestVerdictCountsOnce(t *testing.T) {
	c := newTestMesh(t)
	key, provider := c.gateway.env.Key, newKey(t)
	// Use a separate, fake keeper here, because the first gateway still needs the real one.
	fake := &testMesh{t: t, mesh: c.mesh}
	cfg := c.gateway.cfg
	cfg.Open = dialer{fake, key.ID()}
	cfg.Author = author.New(key, cfg.Open, c.mesh)
	lease := sign(t, key, record.Lease{Bid: sign(t, provider, record.Bid{})})
	row := func(e record.Entry) wire.Row {
		return wire.Row{Time: c.gateway.env.Now(), Entry: sign(t, key, e).Raw()}
	}
	resolve := row(record.Entry{
		Kind: record.TypeResolve, Resolve: &record.Resolve{Lease: lease.Ref(), Verdict: record.Upheld},
	})
	for name, first := range map[string]func(send func(wire.Row) error) error{
		"keeper is lagging":              func(func(wire.Row) error) error { return nil },
		"keeper returns the wrong entry": func(send func(wire.Row) error) error { return send(resolve) },
		"keeper disconnects": func(send func(wire.Row) error) error {
			return errors.Join(send(row(record.Entry{Kind: record.TypeLease, Lease: &lease})), io.ErrUnexpectedEOF)
		},
	} {
		g, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		lookups := 0
		wire.HandleStream(fake.mux(key), wire.Query,
			func(_ context.Context, _ wire.Caller, q wire.QueryRequest, send func(wire.Row) error) error {
				switch {
				case q.Kind == 0 && q.From == 0:
					return send(resolve)
				case q.Kind != record.TypeLease:
					return nil
				}
				if lookups++; lookups == 1 {
					return first(send)
				}
				return send(row(record.Entry{Kind: record.TypeLease, Lease: &lease}))
			})
		for range 3 {
			if err := g.env.Ledger.Sync(t.Context()); err != nil {
				t.Fatal(err)
			}
			g.fleet.Refresh(t.Context())
		}
		// A row of the table holds the provider, and then its good and bad leases.
		tables, _ := g.fleet.Pack()
		id, _, got := tables.Reputations.ID(), tables.Reputations.Uint(), tables.Reputations.Uint()
		want := market.Reputation{}.After(0, record.Entry{Resolve: &record.Resolve{Verdict: record.Upheld}}).Bad
		if id != provider.ID() || got != want {
			t.Errorf("%s: penalty is %d, want %d", name, got, want)
		}
	}
}

// When the mesh's price ceiling is lowered, the gateway must apply the new ceiling from its effective date. The
// ledger would reject any lease with a higher price.
func TestLoweredCeilingTakesEffect(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a full env.Day of gateway timers")
	}
	synctest.Test(t, func(t *testing.T) {
		c := newTestMesh(t)
		p := c.mesh.Params
		p.Reserve = record.Credit / 10
		e := record.Entry{V: 1, Kind: record.TypeParams, Idem: record.Ref{2},
			Change: &record.Change{N: 1, Params: p, From: record.At(time.Now().Add(25 * time.Hour))}}
		matter, err := record.Matter(c.mesh, e)
		if err != nil {
			t.Fatal(err)
		}
		e.Approvals = append(e.Approvals, sign(t, c.gateway.env.Key, record.Approval{Matter: matter}))
		c.append(e)
		ceiling := func() record.Amount {
			rep, err := wire.Call(t.Context(), c.serve(c.gateway), c.gateway.env.ID, wire.Nearest,
				wire.NearestRequest{Terms: record.Job{Shards: 1, MaxPrice: record.Credit, MaxTotal: record.Credit}})
			if err != nil {
				t.Fatal(err)
			}
			return rep.Ceiling
		}
		time.Sleep(24 * time.Hour)
		if got := ceiling(); got != record.Credit/2 {
			t.Errorf("ceiling before the effective date is %v", got)
		}
		time.Sleep(time.Hour + 2*time.Minute)
		if got := ceiling(); got != record.Credit/10 {
			t.Errorf("ceiling after the effective date is %v", got)
		}
	})
}
