package replica

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/batching"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// A stageRig runs the three stages of a small model in this process, as jobs that are a virtual round trip away.
type stageRig struct {
	*testing.T
	pool  *Pool
	files map[string]*io.SectionReader

	mu       sync.Mutex
	kill     [3]context.CancelCauseFunc
	starts   [3]int
	running  int
	calls    []StageCall
	noSpares bool
	dropNext [3]bool // lose the stage's next response
}

const stageRoundTrip = 20 * time.Millisecond

type fileDevice struct {
	modeltest.Device
	files map[string]*io.SectionReader
}

func (d fileDevice) FromInput(path string, off, size uint64) (kernel.Buffer, error) {
	return d.Load(path, size, func(at uint64, p []byte) error {
		_, err := d.files[path].ReadAt(p, int64(off+at))
		return err
	})
}

func withStages(t *testing.T, test func(*stageRig)) {
	var file bytes.Buffer
	m := modeltest.Small("llama", gguf.Q8)
	m.Layers = 3
	errWrite := m.Write(&file)
	f, errRead := gguf.Read(bytes.NewReader(file.Bytes()), int64(file.Len()))
	files, err := llm.ByLayers(f, "model")
	if err = errors.Join(errWrite, errRead, err); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		r, log := &stageRig{T: t, files: files}, slog.New(slog.DiscardHandler)
		e := catalogue.Entry{Name: "m"}
		e.Batch, e.Context = 8, 160
		r.pool = New(func() []catalogue.Entry { return []catalogue.Entry{e} },
			func(context.Context, *catalogue.Entry, []record.NodeID) (Job, error) {
				return newStageRouter([]Job{r.start(0), r.start(1), r.start(2)}, r.replace, r.trace, log).job(), nil
			}, Config{Max: 1, Log: log})
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { r.pool.Run(ctx) })
		test(r)
		stop()
		running.Wait()
		if r.running != 0 {
			t.Errorf("%d jobs were not stopped", r.running)
		}
	})
}

func (r *stageRig) trace(c StageCall) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.calls = append(r.calls, c)
}

func (r *stageRig) replace(ctx context.Context, i int, _ record.NodeID) (Job, error) {
	delay.Sleep(ctx, 3*time.Second)
	if r.noSpares {
		return Job{}, ErrNoNode
	}
	return r.start(i), nil
}

func (r *stageRig) answerer(i int) func([]byte) []byte {
	model, err := llm.BatchOptions{Stage: &llm.Stage{Head: i == 0, First: i, End: i + 1}}.Open(
		fileDevice{modeltest.NewDevice(r, nil), r.files}, "model",
		func(path string) (*io.SectionReader, error) { return r.files[path], nil },
		llm.BatchLimits{Texts: 8, Context: 160, Cache: 1280})
	if err != nil {
		panic(err)
	}
	model.Reference = kernel.Reference{FLOPS: 1e9}
	noWork := func() uint64 { return 0 }
	if i > 0 {
		stage := batching.NewStage(model, noWork)
		return func(b []byte) []byte {
			batch, _ := protocol.DecodeSplit[protocol.MicroBatch](b)
			return protocol.EncodeSplit(stage.Run(batch))
		}
	}
	head, _ := batching.NewHead(batching.New(model, noWork), 3)
	head.Speculation.Off = true
	return func(b []byte) []byte {
		q, _ := protocol.DecodeSplit[protocol.HeadCall](b)
		call, _ := protocol.Decode[protocol.Call](q.Call)
		return protocol.EncodeSplit(head.AnswerHead(q, call))
	}
}

// start returns the job of a stage. Only the last stage costs credits.
func (r *stageRig) start(i int) Job {
	answer := r.answerer(i)
	life, kill := context.WithCancelCause(context.Background())
	r.mu.Lock()
	defer r.mu.Unlock()
	r.kill[i], r.starts[i], r.running = kill, r.starts[i]+1, r.running+1
	job := Job{Rate: record.Credit * record.Amount(i/2), Escrow: record.Credit, Renew: time.Now().Add(time.Hour)}
	job.Call = func(ctx context.Context, b []byte) ([]byte, error) {
		delay.Sleep(ctx, stageRoundTrip)
		if life.Err() != nil || ctx.Err() != nil {
			return nil, wire.Refuse(wire.Unavailable, "gone")
		}
		b = answer(b)
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.dropNext[i] {
			r.dropNext[i] = false
			return nil, wire.Refuse(wire.Unavailable, "the response was lost")
		}
		return b, nil
	}
	job.Wait = func(ctx context.Context) error {
		select {
		case <-life.Done():
			return context.Cause(life)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	job.Stop = func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.running--
	}
	return job
}

// generate runs some streams of 30 tokens. It calls fault, with the rig locked, when they have 10 on average.
func (r *stageRig) generate(streams int, fault func()) (tokens [][]int32, cost apikey.Picocredits) {
	var requests []protocol.Request
	for i := range streams {
		q := protocol.Request{Text: strings.Repeat("a prompt ", 3), MaxTokens: 30}
		q.Sampling = protocol.Sampling{Seed: uint64(i), Temperature: 1, Bias: map[int32]float32{1: -100, 2: -100}}
		requests = append(requests, q)
	}
	group, err := r.pool.Submit("m", time.Now().String(), requests, func(c apikey.Picocredits) error {
		cost += c
		return nil
	})
	tokens = make([][]int32, streams)
	for n := 0; n < 30*streams && err == nil; {
		var events []Event
		events, err = group.Next(r.Context(), nil)
		for _, ev := range events {
			if ev.Kind != protocol.Wrote {
				continue
			}
			if tokens[ev.Index], n = append(tokens[ev.Index], ev.Token), n+1; n == 10*streams && fault != nil {
				r.mu.Lock()
				fault()
				r.mu.Unlock()
			}
		}
	}
	if err != nil {
		r.Error(err)
	}
	return tokens, cost
}
