package cmd

import (
	"context"
	"fmt"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/pricing"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// adviceBenchTime is long enough for a rough speed.
const adviceBenchTime = time.Second

// advice measures the device and reads the market. It returns nil where there is no market, or if either fails,
// because setup can do without it.
func (q prompter) advice(home string) (a *pricing.Advice) {
	m, joined, _ := localnode.JoinedMesh(home)
	key, err := identity.Open(localnode.KeyFile(home))
	if err != nil || !joined || m.Value.Params.Team {
		return nil
	}
	err = localnode.User{Home: home, Key: key}.Joined(q.c.Context, m, func(ctx context.Context, cl *client.Client) error {
		p, err := cl.Params(ctx)
		if err != nil {
			return err
		}
		var offers []wire.Offer
		for n, err := range cl.Nodes(ctx) {
			if err != nil {
				return err
			}
			for _, d := range n.PerDevice() {
				offers = append(offers, d.Offer)
			}
		}
		sold, err := cl.Sales(ctx, record.NodeID{}, record.At(time.Now().AddDate(0, 0, -pricing.Days)),
			func(record.Millis) {})
		if err != nil {
			return err
		}
		b, _, err := q.t.measure(ctx, key, "auto", adviceBenchTime)
		if err == nil {
			a = new(pricing.Advise(b.Value.Speed(p), p, sold, offers))
		}
		return err
	})
	if err != nil {
		q.t.State("price", "cannot suggest one: "+err.Error())
		return nil
	}
	q.t.State("price", fmt.Sprintf("suggested minimum: %s cr an hour; the highest floor that sells is %s",
		humanize.Credits(a.Floor), humanize.Credits(a.Highest)))
	expected := "the mesh has sold nothing in the last week"
	if a.Sales > 0 {
		expected = "about " + humanize.Credits(a.Expected) + " cr a day at last week's demand"
	}
	q.t.State("income", fmt.Sprintf("estimate: %s; %s cr a day if always busy", expected, humanize.Credits(a.Busy)))
	return a
}

// askFloor asks for the minimum price, except in a team.
func (q prompter) askFloor(p *policyDraft, advice *pricing.Advice) error {
	if term.InTeam(q.c) && !q.c.IsSet("floor") {
		return nil
	}
	floor := humanize.Credits(p.Floor)
	if p.DefaultFloor {
		floor = "half of the mesh's maximum"
	}
	err := q.ask("floor", fmt.Sprintf("Minimum price in credits per hour (0 accepts any price) [%s]:", floor),
		func(s string) error { return p.amend("floor", policy.Change{Floor: s}) })
	if err == nil && advice != nil && p.Floor > advice.Highest {
		q.t.State("warning", "no tenant can pay this minimum price; to lower it: meshctl setup --floor "+
			humanize.Credits(advice.Floor))
	}
	return err
}
