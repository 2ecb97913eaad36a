//go:build slow

package servecmd

import (
	"encoding/json"
	"os"
	"slices"
	"sync"
	"testing"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/proctest"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/gguf"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
)

// startSmallProvider starts a provider with little memory, and returns its short ID once it is for sale.
func (m *mesh) startSmallProvider(i int) string {
	const shortIDLength = 12
	m.StartCPUProvider(provider(i), "--cpu-memory", "128MiB", "--floor", "0.0002")
	id := m.NodeID(provider(i))[:shortIDLength]
	m.AwaitOutput(id, gateway, "market", "offers", "-o", "name")
	return id
}

// TestPublishedModelIsSplitAndSurvivesALostStage has a member serve a published model that fits on none of the nodes.
//
// Slow: It serves a model on a mesh of processes.
func TestPublishedModelIsSplitAndSurvivesALostStage(t *testing.T) {
	t.Parallel()
	const publisher = "publisher"
	m, model := newMesh(t, 0), small(gguf.Q8)
	model.Family, model.Layers = "qwen35", 12 // Its layers have both kinds of state.
	path := m.add("whole", model)
	m.AddTenant(publisher, 100)
	m.Run(publisher, "models", "add", path, "--name", "m", "--cache", "50000", "--kv-type", "f16", "--licence", "mit")
	m.Run(publisher, "models", "publish", "m", "--no-benchmark")
	m.Run(gateway, "models", "rm", "whole")
	m.Check(os.Remove(path))
	m.Run(gateway, "models", "use", "m")
	var nodes []string
	for i := range 2 {
		nodes = append(nodes, m.startSmallProvider(i))
	}
	m.serve("1")
	want := m.ask(1, 100, func(string) {})

	var shown struct{ Warm []catalogue.Placement }
	m.Decode(&shown, gateway, "models", "show", "m")
	var jobs []struct{ Job, Name string }
	m.Decode(&jobs, gateway, "job", "list")
	j := slices.IndexFunc(jobs, func(j struct{ Job, Name string }) bool { return j.Name == "m, stage 2 of 2" })
	if len(shown.Warm) != 2 || j < 0 {
		t.Fatalf("the model is warm on %+v, with the jobs %+v", shown.Warm, jobs)
	}
	second := shown.Warm[slices.IndexFunc(shown.Warm, func(p catalogue.Placement) bool { return p.Job == jobs[j].Job })]
	m.startSmallProvider(2)
	kill := sync.OnceFunc(func() { m.Node(provider(slices.Index(nodes, second.Node.Short()))).Stop(os.Kill) })
	if got := m.ask(1, 100, func(string) { kill() }); got.Text != want.Text {
		t.Errorf("after the loss of a stage the text is %q, want %q", got.Text, want.Text)
	}
	for text, n := range map[string]int{"splitting it": 1, "stage ready": 1, "replica ready": 1} {
		if got := m.Logged(text); got != n {
			t.Errorf("the log says %q %d times, want %d", text, got, n)
		}
	}
	var listed []struct{ Warm []catalogue.Placement }
	m.Check(json.Unmarshal([]byte(m.Run(publisher, "models", "ls", "-o", "json")), &listed))
	if warm := listed[len(listed)-1].Warm; len(warm) < 2 || warm[0].Cached == 0 || warm[0].Cached > 0.7 {
		t.Errorf("the nodes should have about half of the model each: %+v", warm)
	}
}

// Slow: It serves a model on a mesh of processes.
func TestModelIsSplitOverTheGPUsOfOneNode(t *testing.T) {
	t.Parallel()
	m, model, web := &mesh{Mesh: proctest.New(t)}, small(gguf.Q8), proctest.Addr(t)
	model.Layers = 6
	m.add("m", model)
	m.StartNode(gateway, "--device", "sim:t4,sim:t4", "--http", web)
	m.await("http://"+web+"/readyz", "ok")
	m.Run(gateway, "models", "publish", "m", "--licence", "mit", "--no-benchmark")
	m.Run(gateway, "models", "use", "m", "--name", "large")
	// A simulated GPU has 1 GiB whatever it advertises, so the model only claims to need more than the 16 GB of one.
	home := m.Path(gateway)
	key, err := identity.Open(localnode.KeyFile(home))
	m.Check(err)
	cat := catalogue.Catalogue{Home: home, Key: key}
	e, err := cat.Get("large")
	m.Check(err)
	e.Memory, e.Origin.Footprint.Layers = 18<<30, slices.Repeat([]uint64{3 << 30}, model.Layers)
	m.Check(cat.Put(e))
	run := func(name string) string {
		return m.Run(gateway, "run", name, "--audit", "none", "--seed", "1", "--max-tokens", "40", "Hi")
	}
	if whole, split := run("m"), run("large"); split != whole || whole == "" {
		t.Errorf("two GPUs wrote %q, and one %q", split, whole)
	}
	var jobs []struct{ Needs record.Needs }
	m.Decode(&jobs, gateway, "job", "list")
	if len(jobs) != 2 || jobs[0].Needs.GPUs+jobs[1].Needs.GPUs != 2 {
		t.Errorf("the jobs needed %+v", jobs)
	}
}
