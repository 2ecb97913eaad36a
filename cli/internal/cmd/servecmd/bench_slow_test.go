//go:build slow

package servecmd

import (
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
	"idlemesh/wasm-examples/trial"
)

func median(v []float64) float64 { return slices.Sorted(slices.Values(v))[len(v)/2] }

// BenchmarkStreams compares the throughput of one stream with that of eight concurrent streams. The model is Llama
// 3.2 1B, cut down to four layers.
func BenchmarkStreams(b *testing.B) {
	for _, typ := range []gguf.Type{gguf.Q4K, gguf.Q8, gguf.F16} {
		b.Run(typ.String(), func(b *testing.B) {
			const tokens = 48
			m := newMesh(b, 1)
			m.add("m", modeltest.Model{
				Family: "llama", Dim: 2048, Hidden: 8192, Layers: 4, Heads: 32, KVHeads: 8, Head: 64, Vocab: 32000,
				Type: typ, Mixed: typ == gguf.Q4K, Shared: true,
			})
			m.serve("1")
			speed := func(streams int) float64 {
				var all sync.WaitGroup
				began := time.Now()
				for i := range streams {
					all.Go(func() { m.ask(i, tokens, func(string) {}) })
				}
				all.Wait()
				return float64(streams*tokens) / time.Since(began).Seconds()
			}
			var one, eight []float64
			for b.Loop() {
				one, eight = append(one, speed(1)), append(eight, speed(8))
			}
			b.ReportMetric(median(one), "tokens/s-of-1")
			b.ReportMetric(median(eight), "tokens/s-of-8")
			b.ReportMetric(median(eight)/median(one), "times")
		})
	}
}

// BenchmarkFirstToken measures the overhead of serving. It alternates between a request through HTTP, gateway and
// provider, and the same request sent directly to a local sandbox.
func BenchmarkFirstToken(b *testing.B) {
	m := newMesh(b, 1)
	file, err := os.ReadFile(m.add("m", small(gguf.Q8)))
	m.Check(err)
	m.serve("1")
	module := trial.Serve(b, "../../../../wasm-examples/chat", map[string]string{"model": string(file)})
	module(nil)
	call := protocol.Call{Steps: 1,
		Start: []protocol.Start{{Request: protocol.Encode(protocol.Request{
			Messages:  []byte(`[{"role":"user","content":"Hi"}]`),
			MaxTokens: 1, Sampling: protocol.Sampling{Temperature: 1, Bias: map[int32]float32{1: -100, 2: -100}}})}}}
	var served, direct []float64
	for b.Loop() {
		time.Sleep(2 * time.Millisecond) // Let the device's worker threads stop spinning.
		began := time.Now()
		first := sync.OnceFunc(func() { served = append(served, 1000*time.Since(began).Seconds()) })
		m.ask(0, 1, func(string) { first() })
		time.Sleep(2 * time.Millisecond)
		began, call.Number = time.Now(), call.Number+1
		module(protocol.Encode(call))
		direct = append(direct, 1000*time.Since(began).Seconds())
	}
	b.ReportMetric(median(served), "ms-served")
	b.ReportMetric(median(served)-median(direct), "ms-added")
}
