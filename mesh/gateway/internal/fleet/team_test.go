package fleet

import (
	"maps"
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
)

func TestRecentUseOutlastsARestart(t *testing.T) {
	team := func(m *record.Mesh) { m.Params = record.TeamParams() }
	before, after := newFixture(t, team), newFixture(t, team)
	lease, now := record.Ref{1}, before.env.Now()
	before.book.BeginUse(now-60_000, lease, before.tenant.ID(), record.NodeID{2}, record.FirstDevice)
	before.book.EndUse(now, lease)

	tables, _ := before.Pack()
	tables.Badges = slices.Concat(append([][]byte{tables.Badges}, slices.Collect(tables.Leases)...)...)
	envtest.Must(t, after.Unpack(tables, 1, func() {}))
	want, got := maps.Collect(before.book.Usage()), maps.Collect(after.book.Usage())
	if len(want) != 1 || !maps.Equal(got, want) || len(after.runHistory) > 0 {
		t.Errorf("the use is %v with the run history %v, want %v", got, after.runHistory, want)
	}
}
