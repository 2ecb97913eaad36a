package batching

import (
	"errors"
	"slices"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
)

// served returns the exchanges in which an engine completes n requests that join its batch at different times. The
// second is cancelled early.
func served(e *Engine, n uint64) Exchanges {
	var list [][2][]byte
	for id := uint64(0); id < n || len(e.sequences) > 0; id++ {
		call := protocol.Call{Number: id + 1, Steps: 3}
		if id < n {
			r := protocol.Request{Tokens: []int32{7, 300, 41, int32(260 + id%200)}, MaxTokens: 20}
			r.Sampling = protocol.Sampling{Seed: id, Temperature: float32(id%2) * 0.8, TopP: 1}
			call.Start = []protocol.Start{{ID: id, Request: protocol.Encode(r)}}
		}
		if id == 4 {
			call.Cancel = []uint64{1}
		}
		list = append(list, [2][]byte{protocol.Encode(call), protocol.Encode(e.Answer(call))})
	}
	return func(yield func(call, reply []byte) bool) {
		for _, x := range list {
			if !yield(x[0], x[1]) {
				return
			}
		}
	}
}

func drawAll(n int) (all []int) {
	for i := range n {
		all = append(all, i)
	}
	return all
}

func TestVerifyAcceptsOnlyTheModelsCompletion(t *testing.T) {
	for _, family := range []string{"llama", "qwen35"} {
		t.Run(family, func(t *testing.T) { checkVerify(t, modeltest.Small(family, gguf.F32)) })
	}
}

func checkVerify(t *testing.T, m modeltest.Model) {
	completions, err := DrawCompletions(served(engineOf(t, m, 1024), 6), drawAll)
	if err != nil || len(completions) != 6 {
		t.Fatalf("%d completions, %v", len(completions), err)
	}
	e := engineOf(t, m, 1024)
	for i, c := range completions {
		if right, err := e.Verify(c); !right || err != nil {
			t.Errorf("honest completion %d: %v, %v", i, right, err)
		}
	}
	for name, alter := range map[string]func([]protocol.Event) []protocol.Event{
		"a token":  func(e []protocol.Event) []protocol.Event { e[9].Token ^= 1; return e },
		"its text": func(e []protocol.Event) []protocol.Event { e[9].Text = []byte(" WRONG"); return e },
		"a token outside the vocabulary": func(e []protocol.Event) []protocol.Event {
			e[9].Token = 1 << 30
			return e
		},
		"an early end":      func(e []protocol.Event) []protocol.Event { return append(e[:3], e[len(e)-1]) },
		"text past the end": func(e []protocol.Event) []protocol.Event { return append(e, e[0]) },
	} {
		c := completions[3]
		c.Events = alter(slices.Clone(c.Events))
		if right, err := e.Verify(c); right || err != nil {
			t.Errorf("%s: %v, %v", name, right, err)
		}
	}
}

func TestReplyToNoRequestIsImpossible(t *testing.T) {
	_, err := DrawCompletions(func(yield func(call, reply []byte) bool) {
		yield(protocol.Encode(protocol.Call{Number: 1}),
			protocol.Encode(protocol.Reply{Events: []protocol.Event{{ID: 5, Kind: protocol.Wrote}}}))
	}, drawAll)
	if !errors.Is(err, ErrImpossibleReply) {
		t.Errorf("DrawCompletions returns %v", err)
	}
}
