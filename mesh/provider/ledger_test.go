package provider

import (
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/proven"
	"idlemesh/mesh/wire"
)

func signed[T record.Record](t testing.TB, v T) record.Signed[T] {
	t.Helper()
	s, err := record.Sign(ed25519.NewKeyFromSeed(make([]byte, 32)), v)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// fakeKeepers simulates the keepers. Every query returns no rows, together with an error that the test chooses.
type fakeKeepers struct {
	answer func() error
}

func (k fakeKeepers) Open(ctx context.Context, _ record.NodeID, _ string) (io.ReadWriteCloser, error) {
	m := &wire.Mux{Roles: func(record.NodeID) wire.Role { return wire.Anyone }}
	wire.HandleStream(m, wire.Query,
		func(context.Context, wire.Caller, wire.QueryRequest, func(wire.Row) error) error { return k.answer() })
	here, there := net.Pipe()
	go m.Serve(context.WithoutCancel(ctx), record.NodeID{1}, there)
	return here, nil
}

// A provider abandons a task if the keepers report that the task's lease is not in the ledger. If the keepers are
// unreachable, the task continues. The lease of a very short task is never checked.
func TestRunWithUnloggedLeaseIsAbandoned(t *testing.T) {
	for name, tc := range map[string]struct {
		answer error
		runs   time.Duration
		want   error
	}{
		"lease not in the ledger":   {nil, time.Hour, errLeaseNotLogged},
		"keepers are silent":        {wire.Refuse(wire.Unavailable, "away"), time.Hour, nil},
		"run ends before the check": {nil, 900 * time.Millisecond, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newTestProvider(t, 1)
				asked := 0
				p.cfg.Open = fakeKeepers{func() error { asked++; return tc.answer }}
				member := []record.Member{{}}
				p.cfg.File = signed(t, record.Mesh{Name: "x", Keepers: member, Gateways: member})
				p.cfg.Mesh = p.cfg.File.Value
				p.ledger = proven.NewReader(p.cfg.File, p.cfg.Open, wire.KeepersOf(p.cfg.Mesh, p.cfg.Open, p.cfg.Key.ID()))
				ctx, cancel := context.WithCancelCause(t.Context())
				defer cancel(nil)
				l := &lease{signed: signed(t, record.Lease{Bid: signed(t, record.Bid{})}), cancel: cancel}
				begin := time.Now()
				_, err := p.payments.runChecked(ctx, l, func(ctx context.Context, _ *lease) (wire.LeaseEvent, error) {
					select {
					case <-ctx.Done():
						return wire.LeaseEvent{}, context.Cause(ctx)
					case <-time.After(tc.runs):
						return wire.LeaseEvent{}, nil
					}
				})
				if !errors.Is(err, tc.want) || err != nil && time.Since(begin) > 2*leaseTimeout {
					t.Errorf("ended with %v after %v", err, time.Since(begin))
				}
				if (asked == 0) != (tc.runs < leaseCheckDelay) {
					t.Errorf("the keepers were asked %d times", asked)
				}
			})
		})
	}
}
