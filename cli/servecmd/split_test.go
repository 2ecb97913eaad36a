package servecmd

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/cli/localnode"
	"idlemesh/gpu/model/gguf"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/serving/catalogue"
)

// startSmallProvider starts the next provider with little memory, and returns its short ID once it is for sale.
func (m *mesh) startSmallProvider() string {
	offered := func() []string { return strings.Fields(m.run(gateway, "market", "offers", "-o", "name")) }
	before := offered()
	m.providers = append(m.providers, m.start(m.command(len(m.providers), "node", "run", "--join", m.join, "--device",
		"cpu", "--cpu-memory", "128MiB", "--floor", "0.0002")))
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(200 * time.Millisecond) {
		if added := slices.DeleteFunc(offered(), func(id string) bool {
			return slices.Contains(before, id)
		}); len(added) > 0 {
			return added[0]
		}
	}
	m.Fatal("the provider is not for sale")
	return ""
}

// TestPublishedModelIsSplitAndSurvivesALostStage has a member serve a published model that fits on none of the nodes.
func TestPublishedModelIsSplitAndSurvivesALostStage(t *testing.T) {
	const publisher = 9
	m, model := newMesh(t, 0), small(gguf.Q8)
	model.Family, model.Layers = "qwen35", 12 // Its layers have both kinds of state.
	path := m.add("whole", model)
	m.run(publisher, "mesh", "join", m.join)
	m.run(gateway, "account", "deposit", m.run(publisher, "key", "show", "-o", "name"), "100", "--external",
		"publisher")
	m.run(publisher, "models", "add", path, "--name", "m", "--cache", "50000", "--kv-type", "f16", "--licence", "mit")
	m.run(publisher, "models", "publish", "m", "--no-benchmark")
	m.run(gateway, "models", "rm", "whole")
	m.check(os.Remove(path))
	m.run(gateway, "models", "use", "m")
	var nodes []string
	for range 2 {
		nodes = append(nodes, m.startSmallProvider())
	}
	m.serve("1")
	want := m.ask(1, 100, func(string) {})

	var shown struct{ Warm []catalogue.Placement }
	m.read(&shown, "models", "show", "m")
	var jobs []struct{ Job, Name string }
	m.read(&jobs, "job", "list")
	j := slices.IndexFunc(jobs, func(j struct{ Job, Name string }) bool { return j.Name == "m, stage 2 of 2" })
	if len(shown.Warm) != 2 || j < 0 {
		t.Fatalf("the model is warm on %+v, with the jobs %+v", shown.Warm, jobs)
	}
	second := shown.Warm[slices.IndexFunc(shown.Warm, func(p catalogue.Placement) bool { return p.Job == jobs[j].Job })]
	m.startSmallProvider()
	kill := sync.OnceFunc(func() { stop(m.providers[slices.Index(nodes, second.Node.Short())], os.Kill) })
	if got := m.ask(1, 100, func(string) { kill() }); got.Text != want.Text {
		t.Errorf("after the loss of a stage the text is %q, want %q", got.Text, want.Text)
	}
	log, _ := os.ReadFile(filepath.Join(m.dir, "log"))
	for text, n := range map[string]int{"splitting it": 1, "stage ready": 1, "replica ready": 1} {
		if got := strings.Count(string(log), text); got != n {
			t.Errorf("the log says %q %d times, want %d", text, got, n)
		}
	}
	var listed []struct{ Warm []catalogue.Placement }
	m.check(json.Unmarshal([]byte(m.run(publisher, "models", "ls", "-o", "json")), &listed))
	if warm := listed[len(listed)-1].Warm; len(warm) < 2 || warm[0].Cached == 0 || warm[0].Cached > 0.7 {
		t.Errorf("the nodes should have about half of the model each: %+v", warm)
	}
}

func TestModelIsSplitOverTheGPUsOfOneNode(t *testing.T) {
	if os.Getenv("IDLEMESH_MESHCTL") == "" {
		t.Skip("requires IDLEMESH_MESHCTL: see .ci/serve")
	}
	m, model, web := &mesh{TB: t, dir: t.TempDir()}, small(gguf.Q8), freeAddr()
	model.Layers = 6
	m.add("m", model)
	m.start(m.command(gateway, "node", "run", "--device", "sim:t4,sim:t4", "--http", web))
	m.await("http://"+web+"/readyz", "ok")
	m.run(gateway, "models", "publish", "m", "--licence", "mit", "--no-benchmark")
	m.run(gateway, "models", "use", "m", "--name", "large")
	// A simulated GPU has 1 GiB whatever it advertises, so the model only claims to need more than the 16 GB of one.
	home := filepath.Join(m.dir, fmt.Sprint("home", gateway))
	key, err := identity.Open(localnode.KeyFile(home))
	m.check(err)
	cat := catalogue.Catalogue{Home: home, Key: key}
	e, err := cat.Get("large")
	m.check(err)
	e.Memory, e.Origin.Footprint.Layers = 18<<30, slices.Repeat([]uint64{3 << 30}, model.Layers)
	m.check(cat.Put(e))
	run := func(name string) string {
		return m.run(gateway, "run", name, "--audit", "none", "--seed", "1", "--max-tokens", "40", "Hi")
	}
	if whole, split := run("m"), run("large"); split != whole || whole == "" {
		t.Errorf("two GPUs wrote %q, and one %q", split, whole)
	}
	var jobs []struct{ Needs record.Needs }
	m.read(&jobs, "job", "list")
	if len(jobs) != 2 || jobs[0].Needs.GPUs+jobs[1].Needs.GPUs != 2 {
		t.Errorf("the jobs needed %+v", jobs)
	}
}
