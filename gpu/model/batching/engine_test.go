package batching

import (
	"bytes"
	"encoding/json"
	"flag"
	"io"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

var deviceName = flag.String("device", "cpu", "device on which the models run")

func load(t testing.TB, m modeltest.Model) (modeltest.Device, llm.Opener) {
	var file bytes.Buffer
	if err := m.Write(&file); err != nil {
		t.Fatal(err)
	}
	device, err := device.Open(*deviceName, 0)
	if err != nil {
		t.Fatal(err)
	}
	session := device.Session(0, kernel.Reference{})
	t.Cleanup(func() {
		session.Close()
		device.Close()
	})
	return modeltest.Device{Session: session, Input: file.Bytes()}, func(string) (*io.SectionReader, error) {
		return io.NewSectionReader(bytes.NewReader(file.Bytes()), 0, int64(file.Len())), nil
	}
}

// relative returns a small model with a sliding window, and with the features of its family.
func relative(family string, typ gguf.Type) modeltest.Model {
	m := modeltest.Small(family, typ)
	m.Values = map[string]any{".attention.sliding_window": 24}
	switch family {
	case "gemma4-shared":
		m.Family, m.Layers, m.SharedKV = "gemma4", 4, 2
	case "qwen3moe", "gemma4", "qwen35moe", "gpt-oss":
		m.Experts = 4
	case "smollm3":
		m.Values[".attention.rope_pattern"] = 2
	case "granite":
		m.Values[".embedding_scale"], m.Values[".residual_scale"], m.Values[".logit_scale"] = 3.0, 0.4, 1.5
	}
	return m
}

func engineOf(t testing.TB, m modeltest.Model, cache int) *Engine {
	dev, open := load(t, m)
	b, err := llm.OpenBatch(dev, "model", open, llm.BatchLimits{Texts: 8, Context: 160, Cache: cache})
	if err != nil {
		t.Fatal(err)
	}
	b.Reference = kernel.Reference{FLOPS: 1e9}
	return New(b, func() uint64 { return 0 })
}

type result struct {
	tokens   []int32
	logprobs []protocol.Logprob
	text     string
	work     uint64
	last     protocol.Event
}

func startOf(r protocol.Request, written ...int32) protocol.Start {
	return protocol.Start{Request: protocol.Encode(r), Written: written}
}

// finish runs all the given sequences to completion. The atOnce parameter is the number of sequences to start at each
// step.
func finish(t testing.TB, e *Engine, atOnce int, starts ...protocol.Start) []result {
	results := make([]result, len(starts))
	for i := range starts {
		starts[i].ID = uint64(i)
	}
	for len(starts)+len(e.sequences) > 0 {
		n := min(atOnce, len(starts))
		for _, ev := range e.Answer(protocol.Call{Number: e.lastCall + 1, Start: starts[:n], Steps: 1}).Events {
			r := &results[ev.ID]
			r.last = ev
			r.work += ev.Work
			if ev.Kind == protocol.Wrote {
				r.tokens, r.logprobs, r.text = append(r.tokens, ev.Token), append(r.logprobs, ev.Odds...),
					r.text+string(ev.Text)
			}
		}
		starts = starts[n:]
		if e.model.Err != nil {
			t.Fatal(e.model.Err)
		}
	}
	for _, pool := range []*blockPool{e.cache.pages, e.cache.states, e.cache.window.pool} {
		if free := pool.free.Len(); free != len(pool.blocks) {
			t.Fatalf("%d of %d blocks are free at the end", free, len(pool.blocks))
		}
	}
	return results
}

func TestBatchMatchesSingleSequence(t *testing.T) {
	for _, family := range []string{
		"llama", "qwen2", "gemma3", "phi3", "smollm3", "granite", "olmo2", "gemma4", "gemma4-shared",
		"qwen35", "qwen35moe", "gpt-oss",
	} {
		m := relative(family, gguf.F32)
		dev, open := load(t, m)
		single, err := llm.Open(dev, "model", open, 160)
		if err != nil {
			t.Fatal(err)
		}
		feed := slices.Repeat([]int32{7, 300, 41}, 9)
		got := finish(t, engineOf(t, m, 160), 1, startOf(protocol.Request{
			Tokens: feed, MaxTokens: 12, Sampling: protocol.Sampling{Seed: 5, Temperature: 1},
		}))[0]
		for i := range 12 {
			want, err := single.Next(feed, llm.SamplingParams{Seed: 5, Temperature: 1})
			feed = []int32{want}
			if err != nil || got.tokens[i] != want {
				t.Fatalf("%s: token %d is %d, want %d, %v", family, i, got.tokens[i], want, err)
			}
		}
	}
}

func TestPrefixIsComputedOnceForEachOwner(t *testing.T) {
	of := func(owner string, last int32) protocol.Start {
		return startOf(protocol.Request{
			Owner: owner, Tokens: append(slices.Repeat([]int32{9}, 64), last), MaxTokens: 1,
		})
	}
	e := engineOf(t, modeltest.Small("llama", gguf.Q8), 1024)
	got := append(finish(t, e, 3, of("a", 5), of("a", 6), of("b", 5)), finish(t, e, 1, of("b", 7), of("c", 5))...)
	for i, want := range []int{0, 64, 0, 64, 0} {
		if got[i].last.Cached != want || (want > 0) != (got[i].work < got[0].work/10) {
			t.Errorf("answer %d: %d tokens cached and %d of work, want %d cached",
				i, got[i].last.Cached, got[i].work, want)
		}
	}
}

func TestResumedWorkIsCountedOnce(t *testing.T) {
	e, r := engineOf(t, modeltest.Small("llama", gguf.Q8), 160), protocol.Request{Text: "ten tokens", MaxTokens: 11}
	whole := finish(t, e, 1, startOf(r))[0]
	if rest := finish(t, e, 1, startOf(r, whole.tokens[:10]...))[0]; rest.work == 0 || rest.work > whole.work/15 {
		t.Errorf("the last token took %d of %d", rest.work, whole.work)
	}
}

func TestCancelFreesPages(t *testing.T) {
	e, start := engineOf(t, modeltest.Small("llama", gguf.Q8), 160), protocol.Call{
		Number: 1, Start: []protocol.Start{startOf(protocol.Request{})}, Steps: 1,
	}
	e.Answer(start)
	e.Answer(protocol.Call{Number: 2, Cancel: []uint64{0}})
	e.Answer(start)
	if len(e.sequences) > 0 || e.cache.pages.free.Len() != 10 {
		t.Errorf("%d answers and %d free pages are left", len(e.sequences), e.cache.pages.free.Len())
	}
}

func TestOutputMatchesSchema(t *testing.T) {
	e := engineOf(t, modeltest.Small("llama", gguf.Q8), 160)
	for seed := range uint64(5) {
		const schema = `{"properties":{"n":{"type":"integer"},"s":{"type":"string","maxLength":5}},"required":["n","s"]}`
		r := protocol.Request{Schema: []byte(schema),
			Sampling: protocol.Sampling{Seed: seed, Temperature: 1}}
		got := finish(t, e, 1, startOf(r))[0]
		var v struct{ N *int }
		if err := json.Unmarshal([]byte(got.text), &v); err != nil || v.N == nil || got.last.Kind != protocol.Stopped {
			t.Errorf("%q: %v", got.text, err)
		}
		if rest := finish(t, e, 1, startOf(r, got.tokens[:6]...))[0]; !slices.Equal(rest.tokens, got.tokens[6:]) {
			t.Errorf("%q goes on as %q", got.text, rest.text)
		}
	}
}

func FuzzRequest(f *testing.F) {
	for _, r := range []protocol.Request{{Tokens: []int32{-1}}, {Text: strings.Repeat("x", 200)},
		{Messages: []byte(`[1,{"a":[]}]`), MaxTokens: 2},
		{Text: "a", Embed: true}, {
			MaxTokens: 2, Logprobs: 999, Sampling: protocol.Sampling{TopK: 9999, Temperature: 1},
		}} {
		f.Add(protocol.Encode(r))
	}
	e := engineOf(f, modeltest.Small("llama", gguf.Q8), 160)
	f.Fuzz(func(t *testing.T, b []byte) {
		finish(t, e, 1, protocol.Start{Request: b})
		e.events = nil
	})
}
