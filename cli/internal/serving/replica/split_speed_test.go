//go:build models

package replica

import (
	"context"
	"flag"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

var ggufFile = flag.String("gguf", "", "`path` of the model for TestSplitSpeed")

// A speedRig serves a real model in real time, on nodes in this process that talk QUIC over a simulated network.
type speedRig struct {
	*testing.T
	pool      *Pool
	roundTrip atomic.Int64

	mu    sync.Mutex
	calls []StageCall
}

func cpuNode(memory uint64) *meshtest.Node {
	n := &meshtest.Node{}
	n.Config.Workers.Device, n.Config.Workers.CPUMemory = "cpu", memory
	return n
}

// TestSplitSpeed prints the speed of a model on three nodes at several round trips, and the pause after a stage's node
// has crashed. It checks that the text is that of a single node.
func TestSplitSpeed(t *testing.T) {
	e, err := catalogue.Describe(t.Context(), *ggufFile, llm.BatchLimits{Texts: 16, Context: 4096, Cache: 8192},
		func(string, int64, int64) {})
	if err != nil {
		t.Fatal(err)
	}
	e.Name, e.Engine.NoSpeculation = "m", true
	r, m := &speedRig{T: t}, meshtest.New(t)
	r.roundTrip.Store(int64(time.Millisecond))
	m.Latency(func(meshtest.Packet) time.Duration { return time.Duration(r.roundTrip.Load() / 2) })
	add := func(memory uint64) {
		n := cpuNode(memory)
		n.Key, n.Config.Provider, m.Sellers = meshtest.NewKey(t), true, append(m.Sellers, n)
		m.Add(n)
	}
	for range 4 {
		add(e.Memory * 45 / 100)
	}
	cl, log := m.FundedClient(), slog.New(slog.NewTextHandler(os.Stdout, nil))
	// Checks would compete with the measurement for the cores of this machine.
	terms := client.Request{Module: meshtest.BuildExample(t, "chat", "exe"), MaxPrice: meshtest.Price,
		Audit: record.AuditNone}
	mesh := Mesh{Client: cl, Terms: terms, Log: log, Splitter: &Splitter{Trace: r.trace}}
	stop := r.serve(e, mesh)
	want, _, _ := r.generate(1, nil)
	for _, ms := range []time.Duration{1, 20, 80} {
		r.roundTrip.Store(int64(ms * time.Millisecond))
		_, one, _ := r.generate(1, nil)
		_, eight, _ := r.generate(8, nil)
		t.Logf("%d ms: %.1f tokens/s for one stream and %.1f for eight, ratio %.2f; on average %.2f stages had a call",
			ms, one, eight, eight/one, r.overlap())
	}
	r.roundTrip.Store(int64(20 * time.Millisecond))
	got, _, pause := r.generate(1, func() { m.Seller(nodeOfJob(t, cl, "m, stage 2 of 3")).Crash() })
	t.Logf("the crash of a stage's node caused a pause of %.1f s", pause.Seconds())
	stop()
	add(2 * e.Memory)
	time.Sleep(2 * time.Second)
	defer r.serve(e, mesh)()
	whole, speed, _ := r.generate(1, nil)
	t.Logf("one node at 20 ms: %.1f tokens/s: %q", speed, whole)
	if want != whole || got != whole {
		t.Errorf("the split model wrote %q, and %q after the crash", want, got)
	}
	nodeOfJob(t, cl, "m")
}

func nodeOfJob(t *testing.T, cl *client.Client, name string) record.NodeID {
	for job := range cl.Jobs(t.Context(), wire.JobsRequest{}) {
		for task := range cl.Tasks(t.Context(), job.Job) {
			if job.Name == name {
				return task.Node
			}
		}
	}
	t.Fatalf("no job is named %q", name)
	return record.NodeID{}
}

func (r *speedRig) serve(e catalogue.Entry, m Mesh) (stop func()) {
	r.pool = New(func() []catalogue.Entry { return []catalogue.Entry{e} }, m.Launch, Config{Max: 1, Log: m.Log})
	ctx, cancel := context.WithCancel(r.Context())
	var running sync.WaitGroup
	running.Go(func() { r.pool.Run(ctx) })
	return func() { cancel(); running.Wait() }
}

func (r *speedRig) trace(c StageCall) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.calls = append(r.calls, c)
}

// overlap returns the mean number of calls with a micro-batch that were in progress during the last generation.
func (r *speedRig) overlap() float64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	var busy time.Duration
	for _, c := range r.calls {
		if c.MicroBatch != 0 {
			busy += c.Took
		}
	}
	return busy.Seconds() / time.Since(r.calls[0].Began).Seconds()
}

// generate runs streams of 48 tokens. It returns the first text, the total rate after the first token, and the longest
// pause. The callback runs after ten tokens.
func (r *speedRig) generate(streams int, midway func()) (text string, rate float64, pause time.Duration) {
	const tokens = 48
	r.mu.Lock()
	r.calls = nil
	r.mu.Unlock()
	requests := slices.Repeat([]protocol.Request{{Text: "Once upon a time", MaxTokens: tokens}}, streams)
	for i := range requests {
		requests[i].Sampling = protocol.Sampling{
			Seed: uint64(i), Temperature: 0.8, Bias: map[int32]float32{0: -100, 2: -100},
		}
	}
	group, err := r.pool.Submit("m", "", requests, func(apikey.Picocredits) error { return nil })
	var first, last time.Time
	for n := 0; n < streams*tokens && err == nil; {
		var events []Event
		events, err = group.Next(r.Context(), nil)
		for _, ev := range slices.DeleteFunc(events, func(ev Event) bool { return ev.Kind != protocol.Wrote }) {
			if n++; n == 1 {
				first, last = time.Now(), time.Now()
			}
			pause, last = max(pause, time.Since(last)), time.Now()
			if ev.Index == 0 {
				text += string(ev.Text)
			}
			if n == 10 && midway != nil {
				midway()
			}
		}
	}
	if err != nil {
		r.Fatal(err)
	}
	return text, float64(streams*tokens-1) / time.Since(first).Seconds(), pause
}
