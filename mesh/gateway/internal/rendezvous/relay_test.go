package rendezvous

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func TestPathLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := New(nil, nil, nil, nil)
		for i := range byte(maxRelays/maxTenantRelays + 1) {
			u := r.usageOf(record.NodeID{i})
			for r.addRelays(u, 1) {
			}
			if want := min(maxTenantRelays, maxRelays-int(i)*maxTenantRelays); u.relays != want {
				t.Errorf("tenant %d got %d relays, want %d", i, u.relays, want)
			}
		}
		u := r.usageOf(record.NodeID{})
		if now := time.Now(); !u.bandwidth.AllowN(now, relayBurst) || u.bandwidth.AllowN(now, 1) ||
			!u.introductions.AllowN(now, introductionBurst) || u.introductions.Allow() {
			t.Error("a tenant's rate limits do not hold")
		}
		time.Sleep(2 * usageTTL)
		if r.usageOf(record.NodeID{}) != u || len(r.tenants) != maxRelays/maxTenantRelays {
			t.Errorf("%d tenants are remembered, want those with relays", len(r.tenants))
		}
		if r.whyNoRoutes(make([]wire.Route, wire.MaxRoutes+1)) == "" {
			t.Error("a service with too many tasks got routes")
		}
	})
}
