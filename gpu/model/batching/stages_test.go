package batching

import (
	"bytes"
	"io"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

var testLimits = llm.BatchLimits{Texts: 8, Context: 160, Cache: 320}

// A layeredDevice loads its inputs from the files of llm.ByLayers.
type layeredDevice struct {
	modeltest.Device
	files map[string]*io.SectionReader
}

func (d layeredDevice) FromInput(path string, off, size uint64) (kernel.Buffer, error) {
	return d.Load(path, size, func(at uint64, p []byte) error {
		_, err := d.files[path].ReadAt(p, int64(off+at))
		return err
	})
}

func stageOf(t testing.TB, m modeltest.Model, kv llm.KVType, s llm.Stage) *llm.Batch {
	return openStage(t, m, llm.BatchOptions{KV: kv, Stage: &s}, testLimits)
}

func openStage(t testing.TB, m modeltest.Model, o llm.BatchOptions, limits llm.BatchLimits) *llm.Batch {
	dev, _ := load(t, m)
	f, err := gguf.Read(bytes.NewReader(dev.Input), int64(len(dev.Input)))
	if err != nil {
		t.Fatal(err)
	}
	files, err := llm.ByLayers(f, "model")
	if err != nil {
		t.Fatal(err)
	}
	b, err := o.Open(layeredDevice{dev, files}, "model",
		func(path string) (*io.SectionReader, error) { return files[path], nil }, limits)
	if err != nil {
		t.Fatal(err)
	}
	b.Reference = kernel.Reference{FLOPS: 1e9}
	return b
}

func noWork() uint64 { return 0 }

// plainEngine returns an engine for the unsplit file, without speculation.
func plainEngine(t testing.TB, m modeltest.Model, kv llm.KVType) *Engine {
	dev, open := load(t, m)
	b, err := llm.BatchOptions{KV: kv}.Open(dev, "model", open, testLimits)
	if err != nil {
		t.Fatal(err)
	}
	b.Reference, b.Kernels = kernel.Reference{FLOPS: 1e9}, kernel.LatestVersion
	e := New(b, noWork)
	e.Speculation.Off = true
	return e
}

// repetitive returns requests whose bias leaves so few tokens that guesses are often right, and often wrong.
func repetitive(n int) (starts []protocol.Start) {
	for i := range n {
		r := protocol.Request{Text: strings.Repeat("abcdefghij", 2*i) + "?", MaxTokens: 40, Logprobs: 1}
		r.Sampling = protocol.Sampling{
			Seed: uint64(i), Temperature: float32(i % 2), Frequency: float32(i%3) / 50,
			Bias: map[int32]float32{300: 52, 301: 50},
		}
		starts = append(starts, startOf(r))
		starts[i].ID = uint64(i)
	}
	return starts
}

// collect calls answer until all of the sequences have ended.
func collect(t testing.TB, answer func(protocol.Call) protocol.Reply, starts []protocol.Start) []result {
	results := make([]result, len(starts))
	for call, left := (protocol.Call{Start: starts, Steps: 1}), len(starts); left > 0; call.Start = nil {
		if call.Number++; call.Number > 5000 {
			t.Fatal("the sequences do not end")
		}
		for _, ev := range answer(call).Events {
			r := &results[ev.ID]
			r.work += ev.Work
			if ev.Kind == protocol.Wrote {
				r.tokens, r.logprobs = append(r.tokens, ev.Token), append(r.logprobs, ev.Odds...)
			} else if ev.Kind >= protocol.Stopped {
				left--
			}
		}
	}
	return results
}

func wantSameOutput(t *testing.T, how string, got, want []result) {
	t.Helper()
	for i := range want {
		if len(want[i].tokens) != 40 || !slices.Equal(got[i].tokens, want[i].tokens) ||
			!reflect.DeepEqual(got[i].logprobs, want[i].logprobs) {
			t.Errorf("%s: sequence %d is %v, want %v with the same logprobs", how, i, got[i].tokens, want[i].tokens)
		}
	}
}

func TestSpeculationLeavesTheOutputUnchanged(t *testing.T) {
	for kv, typ := range map[llm.KVType]gguf.Type{llm.KVF32: gguf.F16, llm.KVF16: gguf.Q4K, llm.KVQ8: gguf.Q8} {
		m := modeltest.Small("llama", typ)
		want := collect(t, plainEngine(t, m, kv).Answer, repetitive(5))
		e := plainEngine(t, m, kv)
		e.Speculation.Off = false
		wantSameOutput(t, kv.String(), collect(t, e.Answer, repetitive(5)), want)
		if e.Accepted == 0 || e.Accepted == e.Drafted || e.cache.pages.free.Len() != len(e.cache.pages.blocks) {
			t.Errorf("%v: %d of %d guesses were accepted; %d pages are free", kv, e.Accepted, e.Drafted,
				e.cache.pages.free.Len())
		}
	}
}

func TestDraftModelIsUsedOnlyWhileItPays(t *testing.T) {
	m, other := modeltest.Small("llama", gguf.Q8), modeltest.Small("qwen3", gguf.Q8)
	r := protocol.Request{Text: "a prompt that fills more than a page", MaxTokens: 40, Logprobs: 1}
	r.Sampling = protocol.Sampling{Seed: 3, Temperature: 1}
	starts := []protocol.Start{startOf(r)}
	want := collect(t, plainEngine(t, m, llm.KVF16).Answer, starts)
	for _, draft := range []modeltest.Model{m, other} {
		e := plainEngine(t, m, llm.KVF16)
		e.Speculation = Speculation{Draft: plainEngine(t, draft, llm.KVF16).model, DraftCost: 0.05}
		wantSameOutput(t, draft.Family, collect(t, e.Answer, starts), want)
		perfect := draft.Family == m.Family
		if e.Err() != nil || perfect && e.Accepted < 24 || !perfect && e.Drafted > 10 {
			t.Errorf("%s: %d of %d guesses were accepted, %v", draft.Family, e.Accepted, e.Drafted, e.Err())
		}
	}
}

func TestPromptLookupFollowsAnEditAndBacksOff(t *testing.T) {
	var text []int32
	for i := range int32(60) {
		text = append(text, 100+i)
	}
	var l promptLookup
	edited := slices.Concat(text, []int32{1}, text[:20], []int32{2}, text[21:30])
	if got := l.draft(edited, 61, 3, 1); !slices.Equal(got, text[30:33]) {
		t.Errorf("guessed %v after the edit, want %v", got, text[30:33])
	}
	l, pairs := promptLookup{}, slices.Clone(text)
	for i := range 14 { // Every match of two tokens goes on differently.
		pairs = append(pairs, text[4*i], text[4*i+1], 1000+int32(i))
	}
	if got := l.draft(append(pairs, text[57:59]...), 60, 3, 1); len(got) > 0 {
		t.Errorf("still guesses %v", got)
	}
}

func TestModelWithSharedKVIsOneStage(t *testing.T) {
	m := relative("gemma4-shared", gguf.Q8)
	dev, _ := load(t, m)
	f, err := gguf.Read(bytes.NewReader(dev.Input), int64(len(dev.Input)))
	if err != nil {
		t.Fatal(err)
	}
	p, err := llm.Measure(f, nil, testLimits, llm.KVF16)
	if err != nil || p.Of(llm.Stage{Head: true}) != p.Of(p.Whole()) {
		t.Fatalf("a part of %+v seems to need less than the whole: %v", p, err)
	}
	wantSameOutput(t, "by layers", collect(t, New(stageOf(t, m, llm.KVF16, p.Whole()), noWork).Answer, repetitive(2)),
		collect(t, plainEngine(t, m, llm.KVF16).Answer, repetitive(2)))

	files, err := llm.ByLayers(f, "model")
	if err == nil {
		_, err = llm.BatchOptions{Stage: &llm.Stage{First: 2, End: 4}}.Open(dev, "model",
			func(path string) (*io.SectionReader, error) { return files[path], nil }, testLimits)
	}
	if err == nil || !strings.Contains(err.Error(), "single device") {
		t.Errorf("opening a part: %v", err)
	}
}

func TestHeadRecomputesForFreeAfterAStageIsReplaced(t *testing.T) {
	m := modeltest.Small("llama", gguf.Q8)
	want := collect(t, plainEngine(t, m, llm.KVF16).Answer, repetitive(4))
	newStage := func() *Stage { return NewStage(stageOf(t, m, llm.KVF16, llm.Stage{First: 1, End: 2}), noWork) }
	h, err := NewHead(New(stageOf(t, m, llm.KVF16, llm.Stage{Head: true, End: 1}), noWork), 2)
	if err != nil {
		t.Fatal(err)
	}
	h.Speculation.Off = true
	stage, q := newStage(), protocol.HeadCall{Share: protocol.FullShare}
	got := collect(t, func(c protocol.Call) protocol.Reply {
		if q.Restart = c.Number == 30; q.Restart {
			stage = newStage()
		}
		r := h.AnswerHead(q, c)
		r.Next.Share, q.Done = protocol.FullShare, r.Next
		if r.Next.Number != 0 {
			q.Done = stage.Run(r.Next)
		}
		reply, _ := protocol.Decode[protocol.Reply](r.Reply)
		return reply
	}, repetitive(4))
	wantSameOutput(t, "replaced", got, want)
	for i := range want {
		if ratio := float64(got[i].work) / float64(want[i].work); ratio < 0.85 || ratio > 1.15 {
			t.Errorf("sequence %d was charged %.2f times as much as on one device", i, ratio)
		}
	}
}

func FuzzMicroBatch(f *testing.F) {
	for _, c := range []protocol.Chunk{
		{Tokens: 1, Outputs: 1, Pages: []int32{0}}, {Position: 16, Tokens: 1, Pages: []int32{0}},
		{Tokens: 1, Pages: []int32{-1}}, {Tokens: 1, Outputs: 2, Pages: []int32{0}}, {Tokens: -1},
	} {
		f.Add(protocol.EncodeSplit(protocol.MicroBatch{
			Number: 1, Passes: []protocol.Pass{{Chunks: []protocol.Chunk{c}, Activations: make([]byte, 1024)}},
		}))
	}
	model := stageOf(f, modeltest.Small("llama", gguf.Q8), llm.KVQ8, llm.Stage{First: 1, End: 2})
	f.Fuzz(func(t *testing.T, b []byte) {
		if batch, err := protocol.DecodeSplit[protocol.MicroBatch](b); err == nil {
			model.Err = nil
			if got := NewStage(model, noWork).Run(batch); got.Number != batch.Number {
				t.Errorf("got micro-batch %d", got.Number)
			}
		}
	})
}

func TestSmallerKVTypesStayCloseToFloat32(t *testing.T) {
	m := modeltest.Small("llama", gguf.F32)
	logprob := func(kv llm.KVType) float64 {
		r := protocol.Request{Text: strings.Repeat("abcdefghij", 9), MaxTokens: 1, Logprobs: 1}
		return float64(collect(t, plainEngine(t, m, kv).Answer, []protocol.Start{startOf(r)})[0].logprobs[0].Logprob)
	}
	want := logprob(llm.KVF32)
	for kv, tolerance := range map[llm.KVType]float64{llm.KVF16: 0.003, llm.KVQ8: 0.03} {
		if got := logprob(kv); got == want || math.Abs(got-want) > tolerance {
			t.Errorf("%v: the best token's logprob is %v, and %v in float32", kv, got, want)
		}
	}
}

func TestSpeculationFollowsASchema(t *testing.T) {
	m := modeltest.Small("llama", gguf.Q8)
	const list = `["abcabcabcabcabcabc","abcabcabcabcabcabd"]`
	r := protocol.Request{Text: list, MaxTokens: 40, Logprobs: 1}
	r.Schema = []byte(`{"type":"array","minItems":9,"items":{"enum":` + list + `}}`)
	r.Sampling = protocol.Sampling{Seed: 1, Temperature: 1}
	e, starts := plainEngine(t, m, llm.KVF16), []protocol.Start{startOf(r)}
	e.Speculation.Off = false
	wantSameOutput(t, "schema", collect(t, e.Answer, starts), collect(t, plainEngine(t, m, llm.KVF16).Answer, starts))
	if e.Accepted == 0 {
		t.Error("no guess was accepted")
	}
}
