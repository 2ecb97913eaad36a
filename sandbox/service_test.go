package sandbox_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"idlemesh/sandbox"
)

// A serviceHost is a Host that sends requests to a service.
type serviceHost struct {
	*testHost
	requests chan sandbox.Request
}

func (d serviceHost) Requests() <-chan sandbox.Request { return d.requests }

func (d serviceHost) ask(body string) string {
	answer := make(chan []byte, 1)
	d.requests <- sandbox.Request{Body: []byte(body), Answer: answer}
	return string(<-answer)
}

// echoing returns a service that echoes each request, using a buffer at address 0. The parameter is the buffer's size
// in bytes.
func echoing(most int64) []byte {
	g := guest{
		locals: 1, imports: []imp{
			{"mesh_job_v1", "next_request", []byte{vi32, vi32}, []byte{vi32}},
			{"mesh_job_v1", "respond", []byte{vi32, vi32}, nil},
		},
	}
	g.code = do([]byte{0x03, 0x40}, i32(0), i32(most), call(0), []byte{0xac, 0x21, 0}, // store the length in local 0
		i32(0), []byte{0x20, 0, 0xa7}, call(1), []byte{0x0c, 0, 0x0b})
	return g.wasm()
}

func startService(t testing.TB, p *sandbox.Pool, wasm []byte) (d serviceHost, end func() sandbox.Result) {
	t.Helper()
	d = serviceHost{newHost(wasm), make(chan sandbox.Request)}
	s := spec(wasm)
	s.Limits.Wall = 600_000
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan sandbox.Result, 1)
	go func() {
		res, err := p.Execute(ctx, "alice", s, d)
		if err != nil {
			t.Error(err)
		}
		done <- res
	}()
	return d, func() sandbox.Result { cancel(); return <-done }
}

// TestService sends concurrent requests and an empty request to a service, then cancels the service while it waits.
func TestService(t *testing.T) {
	p := openPool(t, sandbox.Config{})
	d, end := startService(t, p, echoing(60_000))
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			for n := range 50 {
				if want := fmt.Sprint(i, n); d.ask(want) != want {
					t.Errorf("request %q got a different response", want)
				}
			}
		})
	}
	wg.Wait()
	if d.ask("") != "" {
		t.Error("an empty request got a non-empty response")
	}
	if res := end(); res.End != sandbox.Cancelled || res.Usage.Fuel == 0 {
		t.Errorf("it ended with %+v", res)
	}
}

// BenchmarkServiceCall measures the latency of sequential requests and the throughput of concurrent ones.
func BenchmarkServiceCall(b *testing.B) {
	p := openPool(b, sandbox.Config{})
	d, end := startService(b, p, echoing(60_000))
	defer end()
	d.ask("up")
	took := make([]time.Duration, 0, 2000)
	for range cap(took) {
		begin := time.Now()
		d.ask("what is asked")
		took = append(took, time.Since(begin))
	}
	slices.Sort(took)
	b.SetParallelism(8)
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			d.ask("what is asked")
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
	b.ReportMetric(float64(took[len(took)/2].Nanoseconds())/1000, "p50-µs")
}
