package provider

import (
	"errors"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/provider/internal/envtest"
	"idlemesh/mesh/provider/internal/executor"
	"idlemesh/mesh/wire"
)

// A provider's workload rules hold even if the gateway is too old to apply them, or ignores them.
func TestWorkloadRulesDoNotDependOnTheGateway(t *testing.T) {
	p, gateway := newTestProvider(t, 1), wire.Caller{ID: record.NodeID{1}}
	p.policy.Workloads.Allow.Modules = []record.ModuleHash{workload.Identify([]byte("good")).Hash}
	job, err := record.Sign(envtest.NewKey(t), record.Job{Tier: record.Bronze, Delegate: gateway.ID, Shards: 1})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.bid(t.Context(), gateway, wire.Solicitation{Job: job}); !wire.Is(err, wire.Denied) {
		t.Errorf("a gateway that does not apply rules got %v", err)
	}
	rep, err := p.bid(t.Context(), gateway, wire.Solicitation{Job: job, Screens: true})
	if err != nil || rep.Rules == nil {
		t.Fatalf("bids %+v: %v", rep, err)
	}
	rules := p.slots.reserved[rep.Bids[0].Ref()].rules
	for module, want := range map[string]error{"good": nil, "evil": workload.ErrRefused} {
		ref, err := p.cfg.Blobs.PutBytes([]byte(module))
		if err != nil {
			t.Fatal(err)
		}
		body := record.Body{Module: record.Blob{Ref: ref, Size: 4}}
		if err := executor.AdmitWorkload(p.cfg.Blobs, rules, body); !errors.Is(err, want) {
			t.Errorf("module %s: %v, want %v", module, err, want)
		}
	}
}
