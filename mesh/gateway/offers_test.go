package gateway

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// call returns a function that makes one call of an RPC on a gateway.
func call[Q, R any](rpc wire.RPC[Q, R]) func(context.Context, wire.Opener, record.NodeID) error {
	return func(ctx context.Context, open wire.Opener, to record.NodeID) error {
		var q Q
		_, err := wire.Call(ctx, open, to, rpc, q)
		return err
	}
}

// stream is like call for a streaming RPC.
func stream[Q, R any](rpc wire.RPC[Q, R]) func(context.Context, wire.Opener, record.NodeID) error {
	return func(ctx context.Context, open wire.Opener, to record.NodeID) error {
		var q Q
		for _, err := range wire.Stream(ctx, open, to, rpc, q) {
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// A gateway that is still reading the ledger counts ended leases as running, and may not know of bans or refutations.
func TestQuotesWaitForTheLedger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestMesh(t)
		starting, err := New(c.gateway.cfg)
		if err != nil {
			t.Fatal(err)
		}
		toRunning, toStarting := c.serve(c.gateway), c.serve(starting)
		for name, ask := range map[string]func(context.Context, wire.Opener, record.NodeID) error{
			"quote": call(wire.Quote), "offers": stream(wire.Offers), "outlook": stream(wire.Outlook),
			"vacancies": stream(wire.Vacancies), "nearest": call(wire.Nearest),
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if err := ask(ctx, toRunning, starting.env.ID); err != nil {
				t.Errorf("%s of a running gateway: %v", name, err)
			}
			if err := ask(ctx, toStarting, starting.env.ID); err == nil || ctx.Err() == nil {
				t.Errorf("%s of a starting gateway did not wait: %v", name, err)
			}
			cancel()
		}
	})
}
