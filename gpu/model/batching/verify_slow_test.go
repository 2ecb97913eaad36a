//go:build slow

package batching

import (
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// Slow: It generates and verifies a thousand completions.
func TestHonestCompletionsAreVerified(t *testing.T) {
	const n = 1000
	m := modeltest.Small("llama", gguf.Q8)
	completions, err := DrawCompletions(served(engineOf(t, m, 1024), n), drawAll)
	if err != nil || len(completions) != n {
		t.Fatalf("%d completions, %v", len(completions), err)
	}
	e := engineOf(t, m, 1024)
	for i, c := range completions {
		if right, err := e.Verify(c); !right || err != nil {
			t.Errorf("completion %d: %v, %v", i, right, err)
		}
	}
}
