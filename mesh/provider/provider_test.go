package provider

import (
	"sync"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// newTestProvider returns a provider with an on-disk blob store that behaves as if Run had been called.
func newTestProvider(t *testing.T, slots uint32) *Provider {
	t.Helper()
	blobs, err := blob.Open(t.TempDir(), nil, blob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { blobs.Close() })
	p, err := New(Config{
		Key: envtest.NewKey(t), Blobs: blobs, Pool: sandbox.NewPool(sandbox.Config{}), Policy: policy.Policy{Slots: slots},
	})
	if err != nil {
		t.Fatal(err)
	}
	p.runCtx = t.Context()
	return p
}

// A provider with a minimum window length still bids when enough of its window remains.
func TestBidWithMinWindow(t *testing.T) {
	p := newTestProvider(t, 1)
	p.devices[0].policy.MinWindow = 1_800_000
	gateway := envtest.NewKey(t)
	job, err := record.Sign(envtest.NewKey(t), record.Job{Tier: record.Bronze, Delegate: gateway.ID(), Shards: 1})
	if err != nil {
		t.Fatal(err)
	}
	r, err := p.bid(t.Context(), wire.Caller{ID: gateway.ID()}, wire.Solicitation{Job: job, N: 1})
	if err != nil || len(r.Bids) != 1 || !p.Offer().Open {
		t.Errorf("%d bids, %v, for sale %v; want one", len(r.Bids), err, p.Offer().Open)
	}
}

func TestRunningTaskKeepsTheEndOfItsWindow(t *testing.T) {
	const minute = 60_000
	p := newTestProvider(t, 1)
	d := p.devices[0]
	d.policy.Windows = []policy.Weekly{{Days: [7]bool{time.Thursday: true}, From: 0, Until: 60}} // Time 0 is a Thursday.
	d.policy.MinWindow = 30 * minute
	d.running = 1
	for now, want := range map[record.Millis]policy.State{
		29 * minute: policy.Free, 31 * minute: policy.Draining, 59 * minute: policy.Draining, 60 * minute: policy.Reclaimed,
	} {
		d.state = d.policy.Next(policy.DeviceState{}, policy.SensorReading{At: now})
		windows := p.windowsLocked(d, now)
		advertised := len(windows) > 0 && windows[0].Until == 60*minute
		if d.state.State != want || advertised != (want != policy.Reclaimed) {
			t.Errorf("minute %d: got %v with the windows %v, want %v", now/minute, d.state.State, windows, want)
		}
	}
}

// Concurrent solicitations never produce more bids than there are slots.
func TestConcurrentBidsRespectSlots(t *testing.T) {
	const slots = 5
	p := newTestProvider(t, slots)
	gateway, tenant := envtest.NewKey(t), envtest.NewKey(t)
	job, err := record.Sign(tenant, record.Job{Tier: record.Bronze, Delegate: gateway.ID(), Shards: 1000})
	if err != nil {
		t.Fatal(err)
	}
	var (
		wg  sync.WaitGroup
		mu  sync.Mutex
		got int
	)
	for range 50 {
		wg.Go(func() {
			r, err := p.bid(t.Context(), wire.Caller{ID: gateway.ID()}, wire.Solicitation{Job: job, N: 1 << 31})
			if err != nil && !wire.Is(err, wire.Unavailable) {
				t.Errorf("bid: %v", err)
			}
			mu.Lock()
			got += len(r.Bids)
			mu.Unlock()
		})
	}
	wg.Wait()
	if got != slots || len(p.slots.reserved) != slots || len(p.slots.active) != 0 {
		t.Errorf("%d bids, %d holds, %d being signed, for %d slots",
			got, len(p.slots.reserved), len(p.slots.active), slots)
	}
}

// A lease whose rate equals the bid price is accepted, even if converting the price to a rate requires rounding. A
// lease at a lower rate is rejected.
func TestLeaseRateMustCoverAsk(t *testing.T) {
	p := newTestProvider(t, 1)
	job := envtest.Signed(t, record.Job{Shards: 1})
	for _, speed := range []uint32{0, 1, 3, 7, 1000, 1111, 2999} {
		bid, err := record.Sign(p.cfg.Key, record.Bid{
			Job: job.Ref(), Ask: 100_001, Device: record.Device{Speed: speed},
		})
		if err != nil {
			t.Fatal(err)
		}
		l := record.Lease{Bid: bid, Job: job.Ref(), Reserve: 1, Rate: bid.Value.Device.Rate(bid.Value.Ask)}
		h := slotReservation{allotment: p.allotLocked(job, record.FirstDevice),
			job: job, expires: p.now() + 60_000}
		if err := p.validateLocked(envtest.Signed(t, l), h); err != nil {
			t.Errorf("speed %d: %v", speed, err)
		}
		l.Rate--
		if err := p.validateLocked(envtest.Signed(t, l), h); !wire.Is(err, wire.Invalid) {
			t.Errorf("speed %d, for less than asked: %v", speed, err)
		}
	}
}
