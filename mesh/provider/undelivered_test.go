package provider

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/provider/internal/owed"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

func TestDeliveryIsRefusedOnlyWhileTheDeviceIsUnavailable(t *testing.T) {
	for name, tc := range map[string]struct {
		change   func(*Provider)
		delivers bool
	}{
		"other tenants":   {func(p *Provider) { p.devices[0].policy.Tenants = []record.NodeID{{1}} }, true},
		"other tiers":     {func(p *Provider) { p.devices[0].policy.Tiers = []record.Tier{record.Gold} }, true},
		"a small disk":    {func(p *Provider) { p.policy.Limits.Disk = 1 << 20 }, true},
		"short of memory": {func(p *Provider) { p.devices[0].state.State = policy.Draining }, false},
		"drained by its owner": {func(p *Provider) {
			p.owner.command = policy.Drain
			p.devices[0].state.State = policy.Draining
		}, true},
	} {
		p := newTestProvider(t, 1)
		tc.change(p)
		job := signJob(t, envtest.NewKey(t), envtest.NewKey(t), record.Needs{})
		q := wire.Solicitation{Job: job, Size: wire.TaskSize{Inputs: 1 << 20}}
		if _, err := p.reserve(p.now(), q, forSale, true); err == nil {
			t.Errorf("%s: the node takes new work", name)
		}
		if _, err := p.reserve(p.now(), q, forDelivery, true); (err == nil) != tc.delivers {
			t.Errorf("%s: the delivery gets %v", name, err)
		}
	}
}

func TestNewWorkLeavesRoomForADelivery(t *testing.T) {
	p := newTestProvider(t, 1)
	p.policy.Limits.Disk = 8 << 30
	l := owed.Lease{Inputs: 2 << 30, State: 2 << 30}
	if err := p.env.Owed.Keep(l); err != nil {
		t.Fatal(err)
	}
	job := signJob(t, envtest.NewKey(t), envtest.NewKey(t), record.Needs{})
	q := wire.Solicitation{Job: job, Size: wire.TaskSize{Inputs: 4 << 30}}
	if _, err := p.reserve(p.now(), q, forSale, false); !wire.Is(err, wire.Unavailable) {
		t.Errorf("before the delivery: %v", err)
	}
	p.env.Owed.Drop(l.Ref)
	if _, err := p.reserve(p.now(), q, forSale, false); err != nil {
		t.Errorf("after the delivery: %v", err)
	}
}
