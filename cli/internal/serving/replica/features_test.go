package replica

import (
	"log/slog"
	"testing"
	"testing/synctest"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/llm"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

func TestPackedKVCacheNeedsItsFeature(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := meshtest.New(t, &meshtest.Node{}).FundedClient()
		m := Mesh{Client: cl, Terms: client.Request{MaxPrice: meshtest.Price}, Log: slog.New(slog.DiscardHandler)}
		r := m.request(&catalogue.Entry{Engine: catalogue.EngineOptions{KV: llm.KVF16}})
		offers, err := cl.Offers(t.Context(), r)
		if r.Needs.Features != record.FeaturePackedKV || len(offers) != 1 || !fitsSoon(offers[0]) {
			t.Errorf("the job needs %+v, and is offered %+v, %v", r.Needs, offers, err)
		}
		r.Needs.Features <<= 20 // To this job, the provider is of an older release.
		if offers, err = cl.Offers(t.Context(), r); len(offers) != 1 || fitsSoon(offers[0]) {
			t.Errorf("a provider without the feature is offered as %+v, %v", offers, err)
		}
	})
}

func TestExportInInt8GetsTheGuardedKernels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, model := simulatedMesh(t, &meshtest.Node{})
		model.Pipeline, model.Quantisation = &catalogue.Pipeline{}, "int8"
		job := mustLaunch(t, m.Launch, model)
		defer job.Stop()
		for info, err := range m.Client.Jobs(t.Context(), wire.JobsRequest{}) {
			if err != nil || !sandbox.KernelsOf(info.Terms).IsGuarded() {
				t.Errorf("the replica needs %+v: %v", info.Terms.Needs, err)
			}
		}
	})
}
