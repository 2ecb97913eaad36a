package batching

import (
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

var windowLimits = llm.BatchLimits{Texts: 4, Context: 700, Cache: 2800}

// windowedModel returns a tiny model of three layers, of which some have a window of 24 tokens.
func windowedModel(family string) modeltest.Model {
	m := relative(family, gguf.Q8)
	m.Dim, m.Hidden, m.Heads, m.Head = 64, 64, 2, 32
	if m.SharedKV == 0 {
		m.Layers = 3
	}
	return m
}

func openWindowed(t *testing.T, m modeltest.Model, o llm.BatchOptions) *llm.Batch {
	if o.Stage == nil {
		o.Stage = &llm.Stage{Head: true, End: m.Layers}
	}
	b := openStage(t, m, o, windowLimits)
	b.Kernels = kernel.LatestVersion
	if (b.Window.Pages > 0) != o.SlidingWindow {
		t.Fatalf("with %+v, the pool is %+v", o, b.Window)
	}
	return b
}

// shrinkWindowPool leaves the engine only the pages that one sequence needs, as the largest models do.
func shrinkWindowPool(e *Engine) {
	w := &e.cache.window
	w.Pages = w.PagesFor(w.rows)
	w.pool = newBlockPool(w.Pages)
}

// longRequests returns requests that speculation gains on, with prompts of which some are longer than the smallest
// pool, and of which most start alike.
func longRequests() (starts []protocol.Start) {
	for i, length := range []int32{5, 330, 70, 345, 40, 150} {
		r := protocol.Request{Tokens: counting(10+length%3/2, length), MaxTokens: 40, Logprobs: 1}
		r.Sampling = protocol.Sampling{Seed: uint64(i), Temperature: float32(i % 2)}
		r.Sampling.Bias = map[int32]float32{300: 52, 301: 50}
		starts = append(starts, startOf(r))
		starts[i].ID = uint64(i)
	}
	return starts
}

func TestAPrefixIsReusedOnlyWhileItsLastWindowIsCached(t *testing.T) {
	e := New(openWindowed(t, windowedModel("gemma2"), llm.BatchOptions{SlidingWindow: true}), noWork)
	shrinkWindowPool(e)
	request := longRequests()[1]
	other := startOf(protocol.Request{Tokens: counting(50, 400), MaxTokens: 1})
	first, again := finish(t, e, 1, request), finish(t, e, 1, request)
	finish(t, e, 1, other)
	evicted := finish(t, e, 1, request)
	wantSameOutput(t, "from the prefix cache", slices.Concat(again, evicted), slices.Concat(first, first))
	if again[0].last.Cached != 320 || evicted[0].last.Cached != 0 {
		t.Errorf("%d tokens were reused, and %d after another prompt, want 320 and 0", again[0].last.Cached,
			evicted[0].last.Cached)
	}
}

func TestStagesKeepOnlyTheWindow(t *testing.T) {
	m := windowedModel("gemma2")
	var stages []*llm.Batch
	for l := range m.Layers { // The middle stage has no sliding layer.
		stage := &llm.Stage{Head: l == 0, First: l, End: l + 1}
		stages = append(stages, openWindowed(t, m, llm.BatchOptions{SlidingWindow: true, Stage: stage}))
	}
	p, err := NewPipeline(New(stages[0], noWork), stages[1:])
	if err != nil {
		t.Fatal(err)
	}
	shrinkWindowPool(p.Engine)
	want := finish(t, New(openWindowed(t, m, llm.BatchOptions{}), noWork), 6, longRequests()...)
	wantSameOutput(t, "split", collect(t, p.Answer, longRequests()), want)
	if p.Err() != nil {
		t.Fatal(p.Err())
	}
	for _, pages := range [][]int32{nil, {-1}, {int32(stages[2].Window.Pages)}} {
		stages[2].Err = nil
		chunk := llm.Chunk{Tokens: []int32{0}, Pages: []int32{0}, WindowPages: pages}
		stages[2].ContinuePass([]llm.Chunk{chunk}, false, make([]byte, 4*m.Dim))
		if stages[2].Err == nil {
			t.Errorf("a stage has accepted the window pages %v", pages)
		}
	}
}
