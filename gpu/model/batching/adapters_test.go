package batching

import (
	"bytes"
	"io"
	"math"
	"reflect"
	"slices"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

var adapterNames = []string{"rslora", "partial", "patterns"}

// withAdapters loads a stage of the tiny Llama with all of adapterNames.
func withAdapters(t *testing.T, s llm.Stage) *llm.Batch {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	file := modeltest.Converted(t, "llama")
	f, err := gguf.Read(bytes.NewReader(file), int64(len(file)))
	check(err)
	layers, err := llm.ByLayers(f, "model")
	check(err)
	b, err := llm.BatchOptions{Stage: &s}.Open(layeredDevice{modeltest.NewDevice(t, nil), layers}, "model",
		func(path string) (*io.SectionReader, error) { return layers[path], nil }, testLimits)
	check(err)
	for _, name := range adapterNames {
		files := modeltest.Adapter(t, name)
		a, err := llm.ReadPEFT(f, bytes.NewReader(files["adapter_model.safetensors"]),
			bytes.NewReader(files["adapter_config.json"]))
		check(err)
		check(b.AddAdapter(a))
	}
	return b
}

func TestAdaptersInOneBatchMatchPEFT(t *testing.T) {
	whole := llm.Stage{Head: true, End: 2}
	expected := []modeltest.Expectation{modeltest.Expected(t, modeltest.Repository(t, "llama"))}
	for _, name := range adapterNames {
		expected = append(expected, modeltest.Expected(t, modeltest.Adapter(t, name)))
	}
	order, starts := []int{1, 0, 3, 2, 1}, []protocol.Start(nil)
	for i, n := range order {
		starts = append(starts, startOf(protocol.Request{
			Tokens: expected[n].IDs, MaxTokens: 3 + i, Logprobs: 41, Options: protocol.Options{Adapter: n},
		}))
	}
	together := finish(t, New(withAdapters(t, whole), noWork), len(starts), starts...)
	p, err := NewPipeline(New(withAdapters(t, llm.Stage{Head: true, End: 1}), noWork),
		[]*llm.Batch{withAdapters(t, llm.Stage{First: 1, End: 2})})
	if err != nil {
		t.Fatal(err)
	}
	for i, split := range collect(t, p.Answer, starts) {
		got, alone := together[i].logprobs, finish(t, New(withAdapters(t, whole), noWork), 1, starts[i])[0]
		if !reflect.DeepEqual(got, alone.logprobs) || !reflect.DeepEqual(got, split.logprobs) {
			t.Errorf("request %d has other bits alone or split", i)
		}
		want := slices.Sorted(slices.Values(expected[order[i]].Logits))
		slices.Reverse(want)
		for rank, logit := range want {
			if d := got[1+rank].Logprob - got[1].Logprob - (logit - want[0]); !(math.Abs(float64(d)) < 1e-4) {
				t.Fatalf("request %d: logit %d differs by %v", i, rank, d)
			}
		}
	}
	unknown := startOf(protocol.Request{Text: "a", Options: protocol.Options{Adapter: 4}})
	if got := finish(t, New(withAdapters(t, whole), noWork), 1, unknown)[0].last; got.Kind != protocol.Invalid {
		t.Errorf("an unknown adapter gives %+v", got)
	}
}
