package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// changeMembers writes a membership change that all of the mesh's original keepers approve.
func changeMembers(t *testing.T, m *meshtest.Mesh, c *client.Client, change func(*record.Membership)) error {
	if err := c.RefreshMembers(t.Context()); err != nil {
		return err
	}
	next := c.Mesh().Value.NextMembership()
	change(&next)
	e := record.Entry{V: 1, Kind: record.TypeMembership, Membership: &next}
	e.Idem = blob.Sum(orFatal(record.Encode(next))(t))
	matter := orFatal(record.Matter(m.File.Value, e))(t)
	for _, n := range m.Members() {
		if n.Config.Keeper {
			e.Approvals = append(e.Approvals, orFatal(record.Sign(n.Key, record.Approval{Matter: matter}))(t))
		}
	}
	_, err := c.Append(t.Context(), e)
	return err
}

func TestRegionBindsGateways(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		provider := seller(10, 0)
		provider.Config.Policy.Region = "eu-de"
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 3, Separate: true}, provider)
		c, us := m.FundedClient(), m.Gate
		must(t, changeMembers(t, m, c, func(next *record.Membership) {
			for i, region := range []string{"us", "eu-de", "eu-fr"} {
				next.Gateways[i].Region = region
			}
		}))
		time.Sleep(15 * time.Second)
		must(t, c.RefreshMembers(t.Context()))
		r := withInput(steps(5), 1<<20)
		r.Needs.Region = "eu"
		// The gateway outside the region gets only requests and hashes, which are far smaller than the input.
		seen := make(chan int, 1<<16)
		m.Filter(func(p meshtest.Packet) bool {
			if p.To.String() == us.Addr().String() {
				seen <- len(p.Data)
			}
			return true
		})
		prepared := orFatal(c.Prepare(t.Context(), r))(t)
		all := watchToEnd(t, c, orFatal(c.Send(t.Context(), prepared))(t).Job)
		out := stdoutOf(t, c, first(all, wire.Settled).Receipt)
		m.Filter(nil)
		bytes := 0
		for len(seen) > 0 {
			bytes += <-seen
		}
		if named := prepared.Job.Value.Gateways(); out != "done\n" || bytes > 1<<18 || len(named) != 2 ||
			slices.Contains(named, us.Key.ID()) {
			t.Errorf("output %q; the job names %v, and the gateway outside got %d bytes", out, named, bytes)
		}
		for name, tc := range map[string]struct {
			change func(*client.Request)
			code   wire.Code
		}{
			"a region without a gateway": {func(r *client.Request) { r.Needs.Region = "asia" }, wire.NoMatch},
			"a standby outside": {
				func(r *client.Request) { r.Delegates = []record.NodeID{us.Key.ID()} }, wire.Invalid,
			},
			"an auditor without a region": {func(r *client.Request) { r.Audit = record.AuditAny }, wire.Invalid},
		} {
			bad := r
			tc.change(&bad)
			if _, err := c.Submit(t.Context(), bad); !wire.Is(err, tc.code) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}
