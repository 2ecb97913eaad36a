package replica

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// simulatedMesh returns a launcher whose replicas only echo their calls, and a model without files.
func simulatedMesh(t *testing.T, providers ...*meshtest.Node) (Mesh, *catalogue.Entry) {
	cl := meshtest.New(t, providers...).FundedClient()
	time.Sleep(20 * time.Second)
	terms := client.Request{Module: meshtest.CountingService(0), MaxPrice: meshtest.Price}
	return Mesh{Client: cl, Terms: terms, Server: "killed", Log: slog.New(slog.DiscardHandler)}, new(entry("m", "v1"))
}

func mustLaunch(t *testing.T, launch Launcher, model *catalogue.Entry) Job {
	t.Helper()
	job, err := launch(t.Context(), model, nil)
	if err != nil {
		t.Fatal(err)
	}
	return job
}

func TestReplicaEndsOnlyOnceItsClientHasGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, model := simulatedMesh(t, new(meshtest.Node))
		job := mustLaunch(t, m.Launch, model)
		life, cancel := context.WithTimeout(t.Context(), wire.MaxUnattended+time.Minute)
		defer cancel()
		if err := job.Wait(life); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("an idle replica ended under its client: %v", err)
		}
		time.Sleep(wire.MaxUnattended - time.Second)
		before := len(m.openJobs(t.Context()))
		time.Sleep(10 * time.Second)
		if after := len(m.openJobs(t.Context())); before != 1 || after != 0 {
			t.Errorf("%d jobs are open just before the limit, and %d after it", before, after)
		}
	})
}

func TestOrphanIsAdoptedOnlyForTheSameModelAndTerms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, model := simulatedMesh(t, new(meshtest.Node))
		previous := mustLaunch(t, m.Launch, model)
		for change, apply := range map[string]func(){
			"nothing": func() {},
			"weights": func() { model.Hash = "v2" },
			"context": func() { model.Context /= 2 },
			"price":   func() { m.Terms.MaxPrice-- },
			"module":  func() { m.Terms.Module = meshtest.CountingService(1) },
		} {
			apply()
			time.Sleep(time.Second)
			orphans, err := m.TakeOver(t.Context(), []string{m.Server}, model, 1)
			if err != nil {
				t.Fatal(err)
			}
			job := mustLaunch(t, orphans.Before(m.Launch), model)
			adopted, open := job.Name == previous.Name, len(m.openJobs(t.Context()))
			if adopted != (change == "nothing") || open != 1 || adopted && job.lastCall <= previous.lastCall {
				t.Errorf("after a change of %s, adopted is %t, and %d jobs are open", change, adopted, open)
			}
			previous = job
		}
		orphans, err := m.TakeOver(t.Context(), []string{m.Server}, model, 1)
		if err != nil {
			t.Fatal(err)
		}
		orphans.Cancel(t.Context())
		if open := m.openJobs(t.Context()); len(open) > 0 {
			t.Errorf("an orphan that was not needed is still open: %+v", open)
		}
	})
}
