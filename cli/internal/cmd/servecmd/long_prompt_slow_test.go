//go:build slow

package servecmd

import (
	"math"
	"os"
	"sync"
	"testing"

	"idlemesh/cli/internal/serving/openai"
	"idlemesh/gpu/model/modeltest"
)

// Slow: It serves a model on a mesh of processes.
func TestPromptOfAMebibyteSurvivesItsProvider(t *testing.T) {
	t.Parallel()
	m := newMesh(t, 1)
	m.add("m", modeltest.LongContext(1<<17))
	m.serve("1")
	m.Match(m.Run(gateway, "models", "add", "m"), `context +65536 tokens`, `rent +0\.\d+ .*cr per hour`)
	ask := func(key string, onToken func(string)) openai.Answer {
		m.Key = m.Run(gateway, "key", "api", "new", key, "-o", "name") // Keys do not share the prefix cache.
		a, err := m.Chat(m.Context(), map[string]any{
			"model": "m", "seed": 1, "max_tokens": 400, "logit_bias": map[int]int{1: -100, 2: -100},
			"messages": []map[string]string{{"role": "user", "content": modeltest.LongPrompt(1 << 20)}},
		}, onToken)
		m.Check(err)
		return a
	}
	want := ask("undisturbed", func(string) {})
	m.startProvider(1)
	kill := sync.OnceFunc(func() { m.Node(provider(0)).Stop(os.Kill) })
	got := ask("moved", func(string) { kill() })
	t.Logf("the usage is %+v, and %+v after the failover", want.Usage, got.Usage)
	// The module's garbage collections are billed too, and differ between the two.
	if got.Text != want.Text || got.Usage.Completion != 400 || m.metric("moves_total") == 0 ||
		math.Abs(got.Usage.Cost-want.Usage.Cost) > want.Usage.Cost/5 {
		t.Errorf("got %.80q, want %.80q at the same cost from another replica", got.Text, want.Text)
	}
}
