package gateway

import (
	"context"
	"errors"
	"io"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/market/verify"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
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
