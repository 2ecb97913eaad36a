package meshhealth

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func kinds(findings []Finding) (all []string) {
	for _, f := range findings {
		all = append(all, f.Kind)
	}
	return all
}

func TestJudge(t *testing.T) {
	full := []wire.Problem{{Kind: wire.ProblemDiskFull, Blocking: true}}
	for name, c := range map[string]struct {
		change func(m []Member)
		want   State
		kinds  []string
	}{
		"nothing":           {func([]Member) {}, Healthy, nil},
		"an older release":  {func(m []Member) { m[0].Health = nil }, Healthy, nil},
		"a keeper down":     {func(m []Member) { m[2].Up = false }, Degraded, []string{"down"}},
		"a full disk":       {func(m []Member) { m[2].Health.Problems = full }, Degraded, []string{"disk_full"}},
		"a low disk":        {func(m []Member) { m[1].Health.DiskFree = 1 << 29 }, Degraded, []string{"disk_low"}},
		"lag":               {func(m []Member) { m[1].Entries = 1 }, Degraded, []string{"lag"}},
		"a role is not run": {func(m []Member) { m[0].notRun = []string{"gateway"} }, Down, []string{"no_gateway", "role"}},
		"no provider":       {func(m []Member) { m[0].Health.Providers = 0 }, Down, []string{"no_provider"}},
		"two disks too full for uploads": {func(m []Member) { m[1].Health.Problems, m[2].Health.Problems = full, full },
			Degraded, []string{"disk_full", "disk_full"}},
		"two full disks": {func(m []Member) {
			m[1].Health, m[2].Health = &wire.HealthReply{Problems: full}, &wire.HealthReply{Problems: full}
		},
			Down, []string{"no_quorum", "disk_full", "disk_full"}},
	} {
		members := make([]Member, 3)
		for i := range members {
			members[i] = Member{Gateway: i == 0, Keeper: true, Up: true, Entries: 1e6,
				Health: &wire.HealthReply{DiskFree: 1 << 40, Providers: 1}}
		}
		c.change(members)
		if state, findings := judge(members, true); state != c.want || !slices.Equal(kinds(findings), c.kinds) {
			t.Errorf("%s: got %s with %v, want %s with %v", name, state, kinds(findings), c.want, c.kinds)
		}
	}
}

func TestCheckFollowsTheLossOfKeepers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewQuorum(t, 3, &meshtest.Node{})
		c := m.FundedClient()
		for lost, want := range []State{Healthy, Degraded, Down} {
			time.Sleep(15 * time.Second)
			r := Check(t.Context(), c)
			r.Findings = slices.DeleteFunc(r.Findings, func(f Finding) bool { return f.Kind == "disk_low" })
			if len(r.Findings) == 0 { // The test's own disk may be nearly full.
				r.State = Healthy
			}
			if r.State != want || len(r.Members) != 3 {
				t.Errorf("with %d keepers lost: %+v, want %s", lost, r, want)
			}
			m.Keepers[lost%2].Stop()
		}
	})
}
