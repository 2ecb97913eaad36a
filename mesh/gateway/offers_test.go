package gateway

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/wire"
)

func discard[T any](T) error { return nil }

// A gateway that is still reading the ledger counts ended leases as running, and may not know of bans or refutations.
func TestQuotesWaitForTheLedger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		running := newTestMesh(t).gateway
		starting, err := New(running.cfg)
		if err != nil {
			t.Fatal(err)
		}
		var c wire.Caller
		var q wire.QuoteRequest
		for name, call := range map[string]func(context.Context, *Gateway) error{
			"quote":   func(ctx context.Context, g *Gateway) error { _, err := g.quote(ctx, c, q); return err },
			"offers":  func(ctx context.Context, g *Gateway) error { return g.listOffers(ctx, c, q, discard) },
			"outlook": func(ctx context.Context, g *Gateway) error { return g.outlook(ctx, c, q, discard) },
			"vacancies": func(ctx context.Context, g *Gateway) error {
				return g.vacancies(ctx, c, wire.VacancyRequest{}, discard)
			},
			"nearest": func(ctx context.Context, g *Gateway) error {
				_, err := g.nearest(ctx, c, wire.NearestRequest{})
				return err
			},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if err := call(ctx, running); err != nil {
				t.Errorf("%s of a running gateway: %v", name, err)
			}
			if err := call(ctx, starting); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s of a starting gateway did not wait: %v", name, err)
			}
			cancel()
		}
	})
}
