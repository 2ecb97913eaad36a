package gateway

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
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

// A slowDialer delays each request by a time that a test can change.
type slowDialer struct {
	wire.Opener
	delay atomic.Int64
}

func (d *slowDialer) Open(ctx context.Context, to record.NodeID, kind string) (io.ReadWriteCloser, error) {
	time.Sleep(time.Duration(d.delay.Load()))
	return d.Opener.Open(ctx, to, kind)
}

// A task is leased while the top-up of another is on its way to the ledger, which must accept both.
func TestLeaseLeavesRoomForAPendingTopUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = 2 * time.Second
		toLedger := &slowDialer{}
		c := newTestMesh(t, func(cfg *Config) {
			toLedger.Opener = cfg.Open
			cfg.Author = author.New(cfg.Key, toLedger, cfg.Mesh)
		})
		paused := make(chan struct{})
		var hasStarted atomic.Bool
		first := &fakeProvider{ask: 1000}
		first.open(c)
		wire.HandleStream(first.mux, wire.Start,
			first.fraudulentStart(fraud{stream: func(_ context.Context, send func(wire.LeaseEvent) error) error {
				if hasStarted.Swap(true) {
					return nil
				}
				time.Sleep(time.Second)
				toLedger.delay.Store(int64(delay))
				err := send(wire.LeaseEvent{Beat: true, Work: 1, Spent: true})
				close(paused)
				time.Sleep(3 * delay)
				return err
			}}))
		q := c.request(0)
		terms := q.Job.Value
		terms.Shards = 2
		q.Job = sign(t, c.tenant, terms)
		if _, err := c.submit(q); err != nil {
			t.Fatal(err)
		}

		<-paused
		synctest.Wait()
		second := &fakeProvider{ask: 1000}
		second.open(c)
		time.Sleep(5 * delay / 2)
		toLedger.delay.Store(0)
		topUps, starts := c.count(q, record.TypeTopUp), second.starts.Load()
		if topUps != 1 || starts != 1 || c.earned(second.key.ID()) == 0 {
			t.Errorf("after %d top-ups, the second provider has started %d times and is unpaid", topUps, starts)
		}
		c.end(q)
	})
}
