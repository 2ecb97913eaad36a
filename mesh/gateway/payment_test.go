package gateway

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// The gateway issues a voucher each time a provider reports a plausible increase in work. It issues none if the
// reported work is missing, unchanged or impossibly large.
func TestPaysForProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &fakeProvider{ask: 1000}
		v.open(newTestMesh(t))
		var (
			mu  sync.Mutex
			got []record.Voucher
		)
		wire.Handle(v.mux, wire.Pay, func(_ context.Context, _ wire.Caller, q wire.PayRequest) (wire.Ack, error) {
			vouchers, errs := record.OpenVouchers(q.Vouchers)
			mu.Lock()
			defer mu.Unlock()
			for _, x := range vouchers {
				got = append(got, x.Value)
			}
			return wire.Ack{}, errors.Join(errs...)
		})
		const second = 1e9 // one second of work, in ns
		claims := []record.Work{0, 2 * second, 4 * second, 4 * second, 1e6 * second, 3 * second, 6 * second, 0, 0}
		wire.HandleStream(v.mux, wire.Start,
			v.fraudulentStart(fraud{stream: func(_ context.Context, send func(wire.LeaseEvent) error) error {
				for _, work := range claims {
					time.Sleep(2 * time.Second)
					mu.Lock()
					paid := uint32(len(got))
					mu.Unlock()
					if err := send(wire.LeaseEvent{Beat: true, Work: work, Paid: paid}); err != nil {
						return err
					}
				}
				return errors.New("it gives up")
			}}))
		q := v.request(0)
		if _, err := v.submit(q); err != nil {
			t.Fatal(err)
		}
		v.end(q)
		j := v.gateway.jobs.get(q.Job.Ref())
		j.mu.Lock()
		rate := j.taskInfoLocked(0).Rate
		j.mu.Unlock()
		var works []record.Work
		for i, x := range got {
			works = append(works, x.Work)
			if x.N != uint32(i+1) || x.Amount == 0 || x.Amount != account.Charge(rate, x.Work) {
				t.Errorf("voucher %+v", x)
			}
		}
		if want := []record.Work{2 * second, 4 * second, 6 * second}; !slices.Equal(works, want) {
			t.Errorf("paid for %v, want %v", works, want)
		}
		if v.earned(v.key.ID()) != 0 {
			t.Error("the provider was paid for a run that it abandoned before any voucher was posted")
		}
	})
}
