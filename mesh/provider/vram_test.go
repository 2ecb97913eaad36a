package provider

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// Bids never promise more device memory than exists. Each bid promises the amount that its job specifies, or else one
// slot's share.
func TestVRAMShares(t *testing.T) {
	const g = 1 << 30
	gateway, tenant := newKey(t), newKey(t)
	for name, tc := range map[string]struct {
		backend    string
		limit, min uint64
		bids       int
		each       uint64
	}{
		"one slot's share":                {"simulated", 0, 0, 4, 6 * g},
		"stated need":                     {"simulated", 0, 10 * g, 2, 10 * g},
		"stated limit":                    {"simulated", 5 * g, 0, 4, 5 * g},
		"limit above the need":            {"simulated", 12 * g, 10 * g, 2, 12 * g},
		"all":                             {"simulated", 24 * g, 0, 1, 24 * g},
		"limit above the device's memory": {"simulated", 99 * g, 0, 1, 24 * g},
		"one byte":                        {"simulated", 1, 0, 4, 1},
		"CPU memory is not shared":        {"cpu", 20 * g, 0, 4, 20 * g},
		"CPU ignores the stated need":     {"cpu", 0, 10 * g, 4, 0},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestProvider(t, 4)
			p.device = record.Device{Model: "m", Backend: tc.backend, VRAM: 24 * g}
			job, err := record.Sign(tenant, record.Job{Tier: record.Bronze, Delegate: gateway.ID(), Shards: 9,
				Needs: record.Needs{VRAM: tc.min}, Limits: record.Limits{VRAM: tc.limit}})
			if err != nil {
				t.Fatal(err)
			}
			ask := func(n uint32) int {
				r, err := p.bid(t.Context(), wire.Caller{ID: gateway.ID()}, wire.Solicitation{Job: job, N: n})
				if err != nil && !wire.Is(err, wire.Unavailable) {
					t.Errorf("bid: %v", err)
				}
				return len(r.Bids)
			}
			got := ask(1)
			got += ask(9)
			if more := ask(1); got != tc.bids || more != 0 || p.slots.vram != 0 {
				t.Errorf("%d bids and %d more, want %d; %d promised bytes leaked", got, more, tc.bids, p.slots.vram)
			}
			for _, h := range p.slots.reserved {
				if h.vram != tc.each {
					t.Errorf("a bid promises %d bytes, want %d", h.vram, tc.each)
				}
			}
		})
	}
}

// Device memory that another program holds is not offered.
func TestHeldMemory(t *testing.T) {
	const g = 1 << 30
	for _, tc := range []struct {
		held, needs, each uint64
		room              uint32
	}{{16 * g, 0, 2 * g, 4}, {16 * g, 5 * g, 5 * g, 1}, {16 * g, 9 * g, 9 * g, 0}, {25 * g, 0, 6 * g, 0}} {
		p := &Provider{device: record.Device{Backend: "cuda", VRAM: 24 * g}}
		p.cfg.Policy.Slots, p.owner.reading.Held = 4, tc.held
		job := record.Job{Needs: record.Needs{VRAM: tc.needs}}
		if room, each := p.vramCapacityLocked(job), p.vramShare(job); room != tc.room || each != tc.each {
			t.Errorf("%+v: room for %d tasks of %d bytes", tc, room, each)
		}
	}
}
