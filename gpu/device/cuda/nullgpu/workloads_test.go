//go:build slow && linux && cgo

// Package nullgpu_test measures what models of real size cost the host, on a CUDA driver that computes nothing.
package nullgpu_test

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/gpu/model/protocol"
	"idlemesh/sandbox"
)

// A unit holds the driver's counts for one token, prompt, batch or training step. See ../testdata/nullgpu.c.
type unit map[string]uint64

// A budget limits the counts of a unit. A stall is a wait that leaves the GPU with nothing queued.
type budget struct{ kernels, stalls, nodeUpdates uint64 }

func (b budget) check(t *testing.T, u unit) {
	t.Helper()
	if u["Kernels"] > b.kernels || u["Stalls"] > b.stalls || u["NodeUpdates"] > b.nodeUpdates {
		t.Errorf("%d kernels, %d stalls and %d node updates, want at most %+v",
			u["Kernels"], u["Stalls"], u["NodeUpdates"], b)
	}
}

// A workload returns units of work that are alike, and that follow the warm-up.
type workload func(testing.TB, *node) []unit

// Slow: it builds three modules and loads models of 8 and 30 billion weights.
func TestBudgets(t *testing.T) {
	n := newNode(t)
	for _, tc := range []struct {
		name string
		run  workload
		most budget
	}{
		{"token", decode(llama3With8B), budget{450, 1, 8}},
		{"prefill-512", prefill(llama3With8B, 512), budget{900, 2, 8}},
		{"serve-16", serve(16, 30, 24), budget{550, 1, 8}},
		{"serve-64", serve(64, 2, 12), budget{550, 1, 8}},
		{"lora-4x256", finetune(4, 256, 4), budget{4000, 2, 64}},
		{"experts-token", decode(qwen3With30B), budget{1500, 1, 8}},
		{"smollm3-token", decode(smolLM3With3B), budget{500, 1, 8}},
		{"granite-token", decode(graniteWith8B), budget{750, 1, 8}},
		{"olmo2-token", decode(olmo2With7B), budget{650, 1, 8}},
		{"qwen35-token", decode(qwen35With9B), budget{550, 1, 8}},
		{"qwen35moe-token", decode(qwen35With35B), budget{1500, 1, 8}},
		{"gpt-oss-token", decode(gptOSSWith20B), budget{850, 1, 8}},
	} {
		t.Run(tc.name, func(t *testing.T) { tc.most.check(t, measure(t, n, tc.run)) })
	}
	t.Run("gemma4-token", func(t *testing.T) {
		const globalLayers = 5 // Their heads are too large for the fast attention kernels.
		budget{1600, 1, 8}.check(t, measureWithPlain(t, n, decode(gemma4With26B), globalLayers))
	})
}

var large = flag.Bool("large", false, "run TestLargeWorkloadsFit")

// Slow: it runs long sequences through models of 8 and 30 billion weights.
func TestLargeWorkloadsFit(t *testing.T) {
	if !*large {
		t.Skip("run `just null-gpu-full`")
	}
	n := newNode(t)
	for _, tc := range []struct {
		name string
		run  workload
	}{
		{"prefill-8192", prefill(llama3With8B, 8192)},
		{"serve-prompt-8000", serve(1, 8000, 8, "-context", 8192)},
		{"serve-16-f16", serve(16, 30, 24, "-kv", "f16")},
		{"lora-4x2048", finetune(4, 2048, 3)},
		{"lora-1x8192", finetune(1, 8192, 3)},
		{"experts-prefill-512", prefill(qwen3With30B, 512)},
	} {
		t.Run(tc.name, func(t *testing.T) { measure(t, n, tc.run) })
	}
}

// BenchmarkWorkerCPU reports the CPU time of the whole worker process for one step. A real driver's time comes on top.
func BenchmarkWorkerCPU(b *testing.B) {
	n := newNode(b)
	for _, tc := range []struct {
		name string
		run  workload
	}{{"serve-16", serve(16, 30, 200)}, {"serve-64", serve(64, 2, 100)}, {"lora-4x256", finetune(4, 256, 9)}} {
		b.Run(tc.name, func(b *testing.B) {
			var cpu time.Duration
			var steps int
			for b.Loop() { // The mean includes garbage collection, which the median would hide.
				for _, u := range tc.run(b, n) {
					cpu, steps = cpu+time.Duration(u["CPU"]), steps+1
				}
			}
			b.ReportMetric(1000*cpu.Seconds()/float64(steps), "cpu-ms/step")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// measure runs a workload, and logs and returns the median of each count.
func measure(t *testing.T, n *node, run workload) unit { return measureWithPlain(t, n, run, 0) }

// measureWithPlain is like measure, but allows some launches of plain kernels.
func measureWithPlain(t *testing.T, n *node, run workload, plain uint64) unit {
	units, median := run(t, n), unit{}
	for name := range units[0] {
		var all []uint64
		for _, u := range units {
			all = append(all, u[name])
		}
		slices.Sort(all)
		median[name] = all[len(all)/2]
	}
	t.Logf("%d kernels, %d stalls, %d node updates, %.1f ms of CPU, %d MiB of device memory\n%v", median["Kernels"],
		median["Stalls"], median["NodeUpdates"], float64(median["CPU"])/1e6, median["PeakBytes"]>>20, median)
	if median["SlowKernels"] > plain {
		t.Error("a plain kernel ran in place of a fast one")
	}
	return median
}

// last returns the final count units, and fails the test if the task has failed or has too few.
func last(t testing.TB, count int, units []unit, err error) []unit {
	if err != nil || len(units) < count {
		t.Fatalf("the driver has counted %d units of work, want at least %d: %v", len(units), count, err)
	}
	return units[len(units)-count:]
}

func decode(model shape) workload {
	return func(t testing.TB, n *node) []unit {
		units, err := n.run(t.Context(), n.newTask(t, "generate", model, "-prompt", "a", "-steps", 16))
		return last(t, 9, units, err)
	}
}

func prefill(model shape, tokens int) workload {
	return func(t testing.TB, n *node) []unit {
		// The first token and a space come before the letters, and -steps counts the new token instead of the first.
		k := n.newTask(t, "generate", model, "-steps", tokens)
		k.spec.Inputs["prompts"] = k.add(blobOf([]byte(strings.Repeat(strings.Repeat("a", tokens-2)+"\n", 5))))
		units, err := n.run(t.Context(), k)
		return last(t, 3, units, err)
	}
}

func finetune(batch, length, steps int) workload {
	return func(t testing.TB, n *node) []unit {
		return n.finetune(t, n.newTask(t, "finetune", llama3With8B), batch, length, steps)
	}
}

// finetune is the workload of that name for a task of the finetune module.
func (n *node) finetune(t testing.TB, k *task, batch, length, steps int) []unit {
	sizes := fmt.Sprintf("-steps %d -batch %d -length %d -holdout 0", steps, batch, length)
	k.spec.Args = append(k.spec.Args, strings.Fields(sizes)...)
	example := fmt.Sprintf(`{"prompt": "a", "completion": %q}`+"\n", strings.Repeat("b", length-3))
	k.spec.Inputs["data"] = k.add(blobOf([]byte(strings.Repeat(example, 16))))
	units, err := n.run(t.Context(), k)
	// The first unit includes loading the model, and the last may end while the adapter is read.
	return last(t, steps-1, units, err)[:steps-2]
}

// serve decodes sequences together for a number of steps, once their prompts of so many letters have been read.
func serve(sequences, letters, steps int, args ...any) workload {
	return func(t testing.TB, n *node) []unit {
		k := n.newTask(t, "chat", llama3With8B,
			append([]any{"-batch", sequences, "-flops", uint64(20e12), "-bandwidth", uint64(500e9)}, args...)...)
		return n.serve(t, k, sequences, letters, steps)
	}
}

// serve is the workload of that name for a task of the chat module.
func (n *node) serve(t testing.TB, k *task, sequences, letters, steps int) []unit {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error)
	go func() {
		err := k.complete(ctx, sequences, letters, steps+4)
		cancel()
		done <- err
	}()
	units, err := n.run(ctx, k)
	cancel()
	failed := <-done
	if err == nil {
		err = failed
	}
	return last(t, steps, units, err)
}

// complete calls the chat module as meshctl serve does, until the last sequence to start has so many tokens.
func (k *task) complete(ctx context.Context, sequences, letters, tokens int) error {
	call := protocol.Call{Steps: 4}
	for i := range uint64(sequences) {
		call.Start = append(call.Start, protocol.Start{ID: i, Request: protocol.Encode(protocol.Request{
			Owner: fmt.Sprint(i), Text: strings.Repeat("a", letters), Sampling: protocol.Sampling{Seed: i, Temperature: 1},
		})})
	}
	for written := make([]int, sequences); slices.Min(written) < tokens; call.Start = nil {
		call.Number++
		answer := make(chan []byte, 1)
		k.requests <- sandbox.Request{Body: protocol.Encode(call), Answer: answer}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case b := <-answer:
			reply, err := protocol.Decode[protocol.Reply](b)
			if err != nil {
				return err
			}
			for _, e := range reply.Events {
				if e.Kind >= protocol.Stopped {
					return fmt.Errorf("sequence %d has ended: %+v", e.ID, e)
				} else if e.Kind == protocol.Wrote {
					written[e.ID]++
				}
			}
		}
	}
	return nil
}
