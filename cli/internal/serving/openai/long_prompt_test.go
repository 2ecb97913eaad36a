package openai

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/preflight"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/batching"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/sandbox"
)

// A longChat is the outcome of a chat with a prompt of 1 MiB.
type longChat struct {
	choices         string
	paid            apikey.Picocredits
	calls, replicas int
}

// askLongPrompt loses the replica in the call with the given number, unless that is zero.
func askLongPrompt(t *testing.T, lostCall int) (got longChat) {
	const tokens = 1 << 16
	var file bytes.Buffer
	if err := modeltest.LongContext(tokens).Write(&file); err != nil {
		t.Fatal(err)
	}
	open := func(string) (*io.SectionReader, error) {
		return io.NewSectionReader(bytes.NewReader(file.Bytes()), 0, int64(file.Len())), nil
	}
	limits := llm.BatchLimits{Texts: 1, Context: tokens, Cache: tokens}
	model := must(llm.OpenBatch(modeltest.NewDevice(t, file.Bytes()), "model", open, limits))
	model.Reference = kernel.Reference{FLOPS: 1e10}
	launch := func(ctx context.Context, _ *catalogue.Entry, _ []record.NodeID) (replica.Job, error) {
		got.replicas++
		engine := batching.New(model, func() uint64 { return 0 })
		life, lose := context.WithCancel(ctx)
		return replica.Job{Rate: record.Credit, Escrow: 99 * record.Credit, Renew: time.Now().Add(time.Hour), Stop: lose,
			Wait: func(context.Context) error { <-life.Done(); return life.Err() },
			Call: func(_ context.Context, call []byte) ([]byte, error) {
				if got.calls++; got.calls == lostCall || len(call) > sandbox.MaxRequest {
					lose()
					return nil, errors.New("the node is lost")
				}
				return protocol.Encode(engine.Answer(must(protocol.Decode[protocol.Call](call)))), model.Err
			}}, nil
	}
	facts := preflight.Facts{Template: model.Tokenizer.Template, Batch: 1, Context: tokens}
	log := slog.New(slog.DiscardHandler)
	entries := []catalogue.Entry{{Name: "m", Hash: "0123456789ab", Facts: facts}}
	pool := replica.New(func() []catalogue.Entry { return entries }, launch, replica.Config{Log: log})
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { pool.Run(ctx) })

	api := NewLocal(pool, log, func(c apikey.Picocredits) error { got.paid += c; return nil })
	request := encode(object{"model": "m", "seed": 1, "max_tokens": 6, "logprobs": true, "logit_bias": object{"2": -100},
		"messages": []object{{"role": "user", "content": modeltest.LongPrompt(1 << 20)}}})
	var response struct {
		Choices any
		Usage   struct {
			Prompt     int `json:"prompt_tokens"`
			Completion int `json:"completion_tokens"`
		}
	}
	body, err := api.Post(ctx, "/v1/chat/completions", "application/json", bytes.NewReader(request))
	if err != nil || json.Unmarshal(body, &response) != nil ||
		response.Usage.Prompt < 2000 || response.Usage.Completion != 6 {
		t.Fatalf("got %s, %v", body, err)
	}
	got.choices = fmt.Sprint(response)
	return got
}

func TestPromptOfAMebibyteIsAnsweredAndBilledOnceAfterAFailover(t *testing.T) {
	want := askLongPrompt(t, 0)
	for phase, lostCall := range map[string]int{"upload": 3, "prefill": want.calls / 2, "decoding": want.calls - 2} {
		got := askLongPrompt(t, lostCall)
		// The tokens that are computed again share a pass with the next one, which changes its cost a little.
		difference := max(got.paid, want.paid) - min(got.paid, want.paid)
		if got.replicas != 2 || got.choices != want.choices || difference >= want.paid/1000 {
			t.Errorf("after a loss during %s:\n%+v, want\n%+v", phase, got, want)
		}
	}
}

func TestPromptBeyondTheContextGetsTheCommandThatRaisesIt(t *testing.T) {
	s := newServer(t)
	for _, tc := range []struct {
		model string
		bytes int
		want  string
	}{
		{"m", 600, "meshctl models add m --context 1024"},
		{"m", 400 << 10, "meshctl models add m --context 131072"},
		{"cold", 600 << 10, "meshctl models add cold --context 262144"}, // This model never gets a replica.
	} {
		w, all := s.send(t, text, "", string(encode(object{"model": tc.model, "prompt": strings.Repeat("x", tc.bytes)})))
		if at(all[0], "error code") != "context_length_exceeded" || !strings.Contains(w.Body.String(), tc.want) {
			t.Errorf("%d bytes: got %s, want %q", tc.bytes, w.Body, tc.want)
		}
	}
}
