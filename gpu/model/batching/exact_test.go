package batching

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

// compareWaysToRun returns the log probabilities of one request, and checks that they are the same in each way.
func compareWaysToRun(t *testing.T, m modeltest.Model) []protocol.Logprob {
	const logprobs = 4
	sampling := protocol.Sampling{Seed: 1, Temperature: 1, Bias: map[int32]float32{1: -100, 2: -100}}
	r := protocol.Request{Tokens: counting(0, prefillChunk+9), MaxTokens: 8, Logprobs: logprobs, Sampling: sampling}
	other := startOf(protocol.Request{Tokens: counting(100, 2), MaxTokens: 9, Sampling: sampling})
	e := plainEngine(t, m, llm.KVF16)
	want := finish(t, e, 1, startOf(r))[0]
	check := func(how string, got result, skipped int) {
		if len(got.logprobs) == 0 || !reflect.DeepEqual(got.logprobs, want.logprobs[logprobs*skipped:]) {
			t.Errorf("%s: got %v, want the end of %v with the same logprobs", how, got.tokens, want.tokens)
		}
	}
	again := finish(t, e, 1, startOf(r))[0]
	check("from the prefix cache", again, 0)
	if again.last.Cached != 64 {
		t.Errorf("%d tokens came from the prefix cache", again.last.Cached)
	}
	r.Owner = "another"
	check("in a batch, with chunked prefill", finish(t, e, 1, other, other, other, startOf(r))[3], 0)
	check("on a second replica", finish(t, plainEngine(t, m, llm.KVF16), 1, startOf(r, want.tokens[:3]...))[0], 3)
	check("split", runOnUnreliableStage(t, m, startOf(r)), 0)
	return want.logprobs
}

// runOnUnreliableStage splits a model in two. The second stage gets every micro-batch twice, and is replaced once.
func runOnUnreliableStage(t *testing.T, m modeltest.Model, start protocol.Start) result {
	h, err := NewHead(New(stageOf(t, m, llm.KVF16, llm.Stage{Head: true, End: 1}), noWork), 2)
	if err != nil {
		t.Fatal(err)
	}
	var stage *Stage
	var q protocol.HeadCall
	return collect(t, func(c protocol.Call) protocol.Reply {
		if q.Restart = c.Number == 6; q.Restart || stage == nil {
			stage = NewStage(stageOf(t, m, llm.KVF16, llm.Stage{First: 1, End: m.Layers}), noWork)
		}
		r := h.AnswerHead(q, c)
		for range 2 {
			next, _ := protocol.DecodeSplit[protocol.MicroBatch](protocol.EncodeSplit(r.Next))
			q.Done = stage.Run(next)
		}
		reply, _ := protocol.Decode[protocol.Reply](r.Reply)
		return reply
	}, []protocol.Start{start})[0]
}

func counting(first, n int32) (tokens []int32) {
	for i := range n {
		tokens = append(tokens, 4+first+i)
	}
	return tokens
}

func TestRecurrentStateIsCachedWherePromptsContinue(t *testing.T) {
	m := relative("qwen35", gguf.Q8)
	e, uncached, system := engineOf(t, m, 1024), engineOf(t, m, 1024), counting(0, 35)
	for i, tc := range []struct {
		name   string
		rest   []int32
		cached int
	}{
		{"the first prompt", counting(100, 47), 0},
		{"its next turn, without the last tokens", slices.Concat(counting(100, 44), counting(300, 30)), 64},
		{"a second conversation", counting(200, 40), 0},
		{"a third one", counting(250, 40), 32},
	} {
		r := protocol.Request{Tokens: slices.Concat(system, tc.rest), MaxTokens: 3, Logprobs: 2}
		got := finish(t, e, 1, startOf(r))[0]
		r.Owner = fmt.Sprint(i)
		if want := finish(t, uncached, 1, startOf(r))[0]; got.last.Cached != tc.cached ||
			!reflect.DeepEqual(got.logprobs, want.logprobs) {
			t.Errorf("%s: %d tokens cached and %v, want %d and %v", tc.name, got.last.Cached, got.logprobs, tc.cached,
				want.logprobs)
		}
	}
}

func TestCheckpointsAreEvictedWhileAllSlotsAreInUse(t *testing.T) {
	m := relative("qwen35", gguf.Q8)
	var starts []protocol.Start
	var want []result
	for i, alone := int32(0), engineOf(t, m, 160); i < 40; i++ {
		r := protocol.Request{Tokens: append(counting(i%7, 17), counting(i%11, i)...), MaxTokens: 1 + int(i%9), Logprobs: 1}
		starts, r.Owner = append(starts, startOf(r)), fmt.Sprint(i)
		want = append(want, finish(t, alone, 1, startOf(r))...)
	}
	for _, cache := range []int{160, 2048} {
		for i, got := range finish(t, engineOf(t, m, cache), 5, starts...) {
			if !reflect.DeepEqual(got.logprobs, want[i].logprobs) {
				t.Errorf("with a cache of %d tokens, sequence %d is %v, want %v", cache, i, got.tokens, want[i].tokens)
			}
		}
	}
}
