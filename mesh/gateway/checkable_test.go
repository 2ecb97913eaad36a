package gateway

import (
	"strings"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/fleet"
)

func TestWhichJobsCanBeChecked(t *testing.T) {
	const gib = 1 << 30
	capacity := checkCapacity{device: 4 * gib, guest: 2 * gib}
	covering := func(n int) fleet.Coverage {
		c := fleet.Coverage{Providers: []fleet.Cover{{VRAM: 24 * gib}, {VRAM: 24 * gib}}, Final: true}
		for i := range n {
			c.Providers[i].CheckerVRAM = 24 * gib
		}
		return c
	}
	fits, large := record.Needs{VRAM: 4 * gib}, record.Needs{VRAM: 4*gib + 1}
	for name, tc := range map[string]struct {
		needs                   record.Needs
		limits                  record.Limits
		others                  fleet.Coverage
		gatewayOnly             bool
		unchecked, unverifiable bool
		why                     string
	}{
		"fits the gateway": {needs: fits, others: covering(0)},
		"all covered":      {needs: large, others: covering(2)},
		"some covered":     {needs: large, others: covering(1), unverifiable: true, why: "only 1 of the 2"},
		"none covered":     {needs: large, others: covering(0), unchecked: true, unverifiable: true, why: "a second owner"},
		"just started":     {needs: large, unverifiable: true, why: "a second owner"},
		"private":          {needs: large, gatewayOnly: true, unchecked: true, unverifiable: true, why: "no provider may"},
		"a lower limit":    {needs: large, limits: record.Limits{VRAM: gib}, others: covering(0)},
		"two devices": {needs: record.Needs{VRAM: 3 * gib, GPUs: 2}, others: covering(0),
			unchecked: true, unverifiable: true, why: "of device memory"},
		"a large module": {needs: fits, limits: record.Limits{Memory: 3 * gib}, others: covering(0),
			unchecked: true, unverifiable: true, why: "of memory"},
		"no size":                {others: covering(0), why: "declares no device memory"},
		"no size, but checkers":  {others: covering(2)},
		"no size, small devices": {others: fleet.Coverage{Providers: []fleet.Cover{{VRAM: gib}}}},
		"no size, a smaller checker": {why: "more than 8",
			others: fleet.Coverage{Providers: []fleet.Cover{{VRAM: 24 * gib, CheckerVRAM: 8 * gib}}}},
	} {
		for mode, no := range map[record.CheckMode]bool{record.CheckSample: tc.unchecked, record.CheckAll: tc.unverifiable} {
			got := capacity.decide(record.Job{Needs: tc.needs, Limits: tc.limits, Check: mode}, tc.gatewayOnly, tc.others)
			if got.No != no || !strings.Contains(got.Why, tc.why) || tc.why == "" && got.Why != "" {
				t.Errorf("%s, mode %v: got %+v, want %t with %q", name, mode, got, no, tc.why)
			}
		}
	}
}
