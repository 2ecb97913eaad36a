//go:build slow

package servecmd

import (
	"flag"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/openai"
	"idlemesh/gpu/model/gguf"
)

var losses = flag.Int("losses", 2, "number of times that TestServe removes a replica")

// Slow: It serves a model on a mesh of processes.
func TestServe(t *testing.T) {
	t.Parallel()
	needBrowser(t)
	proctest.NeedPython(t, "openai")
	m := newMesh(t, 2)
	m.add("m", small(gguf.Q8))
	m.serve("2")
	m.loseReplicas()
	m.useClients()
	m.changeVersion()
	m.restart()
}

func (m *mesh) useClients() {
	m.add("other", small(gguf.Q4K))
	poor := m.Run(gateway, "key", "api", "new", "poor", "--cap", "0.000001", "--model", "m", "-o", "name")
	for _, args := range [][]string{
		{"node", "client.mjs"}, {"node", "playground.mjs"}, {"node", "playground_markdown.mjs"}, {"python3", "client.py"},
	} {
		cmd := m.client(args[0], args[1])
		cmd.Env = append(cmd.Env, "POOR_KEY="+poor)
		m.Logf("%s: %s", args[1], m.MustExec(cmd).Stdout)
	}
	m.Run(gateway, "models", "rm", "other")
}

// runConcurrent streams 20 completions and runs the disrupt callback once all have started. It also returns each
// completion's longest gap between tokens.
func (m *mesh) runConcurrent(disrupt func()) (answers [20]openai.Answer, pauses [20]time.Duration) {
	var begun, done sync.WaitGroup
	for i := range answers {
		begun.Add(1)
		done.Go(func() {
			var last time.Time
			begin := sync.OnceFunc(func() { last = time.Now(); begun.Done() })
			defer begin()
			answers[i] = m.ask(i, 200, func(string) {
				begin()
				pauses[i], last = max(pauses[i], time.Since(last)), time.Now()
			})
		})
	}
	begun.Wait()
	disrupt()
	done.Wait()
	return answers, pauses
}

func (m *mesh) metric(name string) (v float64) {
	if found := regexp.MustCompile(`idlemesh_serve_` + name +
		`\{model="m"\} (.*)`).FindStringSubmatch(m.get(strings.TrimSuffix(m.URL, "v1") + "metrics")); found != nil {
		v, _ = strconv.ParseFloat(found[1], 64)
	}
	return v
}

func (m *mesh) loseReplicas() {
	want, _ := m.runConcurrent(func() {})
	charged, reported, pauses := m.metric("credits_total"), 0.0, [2][]time.Duration{}
	for n, tries := 0, 0; n < *losses && !m.Failed(); tries++ {
		victim, kill, moves := (tries+tries/4)%2, n%2 == 1, m.metric("moves_total")
		got, paused := m.runConcurrent(func() {
			if kill {
				m.Node(provider(victim)).Stop(os.Kill)
			} else {
				m.Run(provider(victim), "node", "pause")
			}
		})
		for i, a := range got {
			reported += a.Usage.Cost
			if a.Text != want[i].Text {
				m.Errorf("loss %d: answer %d is %q, want %q", n, i, a.Text, want[i].Text)
			}
		}
		if m.metric("moves_total") > moves { // count this round only if a request moved to another replica
			pauses[n%2], n = append(pauses[n%2], paused[:]...), n+1
		} else if tries > 3**losses+10 {
			m.Error("no request was migrated to another replica")
		}
		m.await(m.URL+"/models/m", `"replicas":1`)
		if kill {
			m.startProvider(victim)
		} else {
			m.Run(provider(victim), "node", "resume")
		}
		m.await(m.URL+"/models/m", `"replicas":2`)
	}
	if more := m.metric("credits_total") - charged; reported == 0 || math.Abs(more-reported) > 1e-12 {
		m.Errorf("%g credits were charged for answers that cost %g", more, reported)
	}
	for i, all := range pauses {
		slices.Sort(all)
		if len(all) > 0 {
			m.Logf("%d %s under 20 streams: pause p95 %v",
				len(all)/20, []string{"reclaims", "kills"}[i], all[len(all)*95/100].Round(time.Millisecond))
		}
	}
	m.Logf("%.0f requests migrated; a token cost %.2f times as much as without disruption",
		m.metric("moves_total"), reported/charged*4000/(m.metric("completion_tokens_total")-4000))
}

func (m *mesh) changeVersion() {
	old := m.ask(0, 1, func(string) {})
	got, _ := m.runConcurrent(func() { m.add("m", small(gguf.Q6K)) })
	for began := time.Now(); got[0].Fingerprint == old.Fingerprint && !m.Failed(); got, _ = m.runConcurrent(func() {}) {
		if time.Since(began) > 2*time.Minute {
			m.Error("the old model version is still being served")
		}
	}
}

// The restart method kills the server and starts a new one. No replica of the old server may be left running. The
// amount that the new server charges to API keys must roughly match its replica's receipt.
func (m *mesh) restart() {
	m.server.Stop(os.Kill)
	m.add("m", small(gguf.Q4))
	m.serve("1")
	m.runConcurrent(func() {})
	charged := m.metric("credits_total")
	m.Check(m.server.Stop(os.Interrupt))
	m.Until("the last replica to end", func() bool {
		return !strings.Contains(m.Run(gateway, "job", "list", "-o", "json"), `"running": 1`)
	})
	var s catalogue.Stats
	m.Decode(&s, gateway, "models", "show", "m")
	if len(s.Figures) != 1 || s.Figures[0].Tokens != 4000 {
		m.Fatalf("got model statistics %+v, want one figure of 4000 tokens", s)
	}
	share := charged / (s.Figures[0].PerMillion * 4000 / 1e6)
	// Loading the model is 3 % of so short a lease.
	m.Logf("keys were charged %.3f of the receipt", share)
	if share < 0.95 || share > 1 {
		m.Error("want keys to be charged for everything except loading the model")
	}
	m.Run(gateway, "ledger", "verify")
}
