package node_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// awaitDuty returns the first duty of a kind that a node reports to its owner.
func awaitDuty(t *testing.T, owner *client.Client, n *meshtest.Node, kind string) wire.Duty {
	t.Helper()
	for range 600 {
		all := orFatal(owner.Duties(t.Context(), n.ID()))(t).Duties
		if i := slices.IndexFunc(all, func(d wire.Duty) bool { return d.Kind == kind }); i >= 0 {
			return all[i]
		}
		time.Sleep(time.Second)
	}
	t.Fatalf("the node has never reported a %s", kind)
	return wire.Duty{}
}

func TestDeliveryShowsAsADutyAndExplainsAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newEvidenceMesh(t, meshtest.Call.Honest)
		m.gateway.Each *= 4 // The provider returns long before the gateway has repeated the whole task.
		operator := meshtest.NewKey(t)
		m.Gate.Stop()
		m.Gate.Config.Operator, m.seller.Config.Operator = operator.ID(), operator.ID()
		m.Gate.Start()
		owner := m.Client(operator, m.Gate, m.seller)
		time.Sleep(time.Minute)
		p, _ := meshtest.Adder(100, 1)
		drawn, _ := m.settle(p)
		m.seller.Crash()
		if d := awaitDuty(t, owner, m.Gate, wire.DutyCheck); d.Job != drawn || d.TakesSlot() {
			t.Errorf("the gateway's check is %+v", d)
		}
		time.Sleep(3 * time.Minute)
		slow := meshtest.SlowCPU{Each: 2 * time.Second}
		m.seller.Cut(false)
		m.seller.Tamper(slow.Start)
		if d := awaitDuty(t, owner, m.seller, wire.DutyDelivery); d.Job != drawn || !d.TakesSlot() {
			t.Errorf("the provider's delivery is %+v", d)
		}
		if owed := orFatal(owner.Duties(t.Context(), m.seller.ID()))(t).MayOwe; owed != 1 {
			t.Errorf("the provider may owe %d tasks, want 1", owed)
		}
		for n, err := range m.c.Nodes(t.Context()) {
			if err != nil || n.Offer.State != wire.StateDelivering {
				t.Errorf("the gateway lists the state %q, %v", n.Offer.State, err)
			}
		}
		job := submit(t, m.c, client.Request{Module: meshtest.Guest{}.Wasm(), MaxPrice: meshtest.Price})
		event := first(until(t, m.c, job, wire.Waiting), wire.Waiting)
		for _, why := range []string{event.Text, orFatal(m.c.WhyWaiting(t.Context(), job))(t)} {
			if !strings.Contains(why, "yet to deliver") {
				t.Errorf("the wait is explained as %q", why)
			}
		}
		watchToEnd(t, m.c, job)
		firstVerdict(t, m.c, drawn, time.Hour)
		if rep := orFatal(owner.Duties(t.Context(), m.seller.ID()))(t); len(rep.Duties) > 0 {
			t.Errorf("after the verdict, the provider reports %+v", rep)
		}
	})
}

func TestEachAttemptThatWaitsIsExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		only, operator := seller(10, 0), meshtest.NewKey(t)
		only.Config.Operator = operator.ID()
		m := meshtest.New(t, only)
		c, owner := m.FundedClient(), m.Client(operator, only)
		command := func(x policy.OwnerCommand) {
			orFatal(owner.Wish(t.Context(), only.ID(), uint8(x)))(t)
			time.Sleep(10 * time.Second)
		}
		command(policy.Pause)
		module := meshtest.Guest{Steps: 30, Pause: time.Second}.Wasm()
		job := submit(t, c, client.Request{Module: module, MaxPrice: meshtest.Price, Retries: 1})
		time.Sleep(10 * time.Second)
		for i, x := range []policy.OwnerCommand{policy.Pause, policy.Sell, policy.Pause, policy.Sell} {
			command(x)
			why := orFatal(c.WhyWaiting(t.Context(), job))(t)
			if x == policy.Pause && !strings.Contains(why, "1 is paused") || x == policy.Sell && why != "" {
				t.Errorf("after the owner's command %d, the wait is explained as %q", i, why)
			}
		}
		var attempts []uint32
		for _, e := range watchToEnd(t, c, job) {
			if e.Kind == wire.Waiting {
				attempts = append(attempts, e.Attempt)
			}
		}
		if !slices.Equal(slices.Compact(attempts), []uint32{1, 2}) {
			t.Errorf("the waits of the attempts %v are reported, want 1 and 2", attempts)
		}
	})
}
