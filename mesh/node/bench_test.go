package node_test

import (
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// noop is a module whose _start returns at once.
var noop = []byte("\x00asm\x01\x00\x00\x00\x01\x04\x01\x60\x00\x00\x03\x02\x01\x00" +
	"\x07\x0a\x01\x06_start\x00\x00\x0a\x04\x01\x02\x00\x0b")

// BenchmarkSubmit runs one tenant's no-op jobs through the whole path: upload, escrow, auction, lease, worker
// process, receipt and settlement, with the ledger on disk. It also reports the CPU time per job, excluding the
// worker, and the cost of one fsync on this machine.
func BenchmarkSubmit(b *testing.B) {
	for name, workers := range map[string]int{"concurrency=1": 1, "concurrency=16": 16} {
		b.Run(name, func(b *testing.B) {
			s := newSolo(b)
			s.start(b, node.Config{Policy: policy.Policy{Slots: 32}, Workers: sandbox.Config{Device: "cpu", Slots: 32}})
			defer s.stop()
			s.warmUp(b)
			s.reportThroughput(b, workers)
		})
	}
}

// BenchmarkSeparateProvider is like BenchmarkSubmit, but with the parameters of a new mesh and a provider on a second
// node. A market's gateway never checks its own node, so only this benchmark includes the sampled checks.
func BenchmarkSeparateProvider(b *testing.B) {
	for name, workers := range map[string]int{"concurrency=1": 1, "concurrency=16": 16} {
		b.Run(name, func(b *testing.B) {
			s := newSolo(b)
			m := s.mesh.Value
			m.Params = record.ParamsAt(m.Level)
			var err error
			if s.mesh, err = record.Sign(s.key, m); err != nil {
				b.Fatal(err)
			}
			addrs := s.startRoles(b, node.Config{Gateway: true, Keeper: true, Patience: time.Minute})
			defer s.stop()
			_, stop := runNode(b, newKey(b), s.mesh, node.Config{
				Dir: b.TempDir(), Provider: true, Addrs: addrs,
				Policy: policy.Policy{Slots: 32}, Workers: sandbox.Config{Device: "cpu", Slots: 32},
			})
			defer stop()
			s.warmUp(b)
			before := s.passedChecks(b)
			s.reportThroughput(b, workers)
			b.ReportMetric(float64(s.passedChecks(b)-before)/float64(b.N), "checks/job")
		})
	}
}

// warmUp funds the tenant and runs some jobs, so that neither worker start-up nor a provider's probation is measured.
func (s *solo) warmUp(b *testing.B) {
	if _, err := s.Deposit(b.Context(), s.tenant.ID(), 10_000*record.Credit, "bench"); err != nil {
		b.Fatal(err)
	}
	for range record.ProbationChecks {
		runNoop(b, s.Client)
	}
}

func (s *solo) reportThroughput(b *testing.B, workers int) {
	before := processTime()
	took := measure(b, s.Client, workers)
	used := processTime() - before
	slices.Sort(took)
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "jobs/s")
	b.ReportMetric(ms(took[len(took)/2]), "p50-ms")
	b.ReportMetric(ms(took[len(took)*95/100]), "p95-ms")
	b.ReportMetric(ms(used)/float64(b.N), "cpu-ms/job")
	b.ReportMetric(ms(fsync(b, s.dir)), "fsync-ms")
}

// passedChecks counts the checks in the ledger, all of which must have passed.
func (s *solo) passedChecks(b *testing.B) (n int) {
	for e, err := range s.Entries(b.Context(), wire.QueryRequest{Kind: record.TypeCheck}) {
		if err != nil || e.Value.Check.Result != record.CheckPassed {
			b.Fatalf("check %+v, %v", e.Value.Check, err)
		}
		n++
	}
	return n
}

// BenchmarkNeighbour measures how much a noisy neighbour slows down a tenant. It times the tenant's no-op jobs from
// submission to completion, both on an idle node and with 10,000 tasks of another tenant in the queue.
func BenchmarkNeighbour(b *testing.B) {
	for name, others := range map[string]uint32{"alone": 0, "beside=10000": 10_000} {
		b.Run(name, func(b *testing.B) {
			s := newSolo(b)
			s.start(b, node.Config{Workers: sandbox.Config{Device: "cpu"}})
			defer s.stop()
			bob := s.neighbour(b)
			runNoop(b, bob)
			runNoop(b, s.Client)
			if others > 0 {
				in, err := s.Submit(b.Context(), client.Request{Module: noop, Shards: others, MaxTotal: record.Credit})
				if err != nil {
					b.Fatal(err)
				}
				defer s.Cancel(b.Context(), in.Job)
			}
			var took []time.Duration
			for b.Loop() {
				begin := time.Now()
				runNoop(b, bob)
				took = append(took, time.Since(begin))
			}
			slices.Sort(took)
			b.ReportMetric(ms(took[len(took)/2]), "p50-ms")
			b.ReportMetric(ms(took[len(took)*95/100]), "p95-ms")
		})
	}
}

// neighbour returns a client of a second tenant, and deposits credits for both tenants.
func (s *solo) neighbour(b *testing.B) *client.Client {
	b.Helper()
	is, err := s.Status(b.Context(), s.key.ID())
	if err != nil {
		b.Fatal(err)
	}
	c, err := client.Dial(b.Context(), newKey(b), s.mesh,
		client.Config{Addrs: map[record.NodeID]string{is.ID: is.Addr}})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { c.Close() })
	for _, id := range []record.NodeID{s.tenant.ID(), c.ID()} {
		if _, err := s.Deposit(b.Context(), id, 100*record.Credit, id.String()); err != nil {
			b.Fatal(err)
		}
	}
	return c
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func measure(b *testing.B, c *client.Client, workers int) (took []time.Duration) {
	var (
		mu    sync.Mutex
		wg    sync.WaitGroup
		queue = make(chan struct{})
	)
	for range workers {
		wg.Go(func() {
			for range queue {
				begin := time.Now()
				runNoop(b, c)
				mu.Lock()
				took = append(took, time.Since(begin))
				mu.Unlock()
			}
		})
	}
	b.ResetTimer()
	for range b.N {
		queue <- struct{}{}
	}
	close(queue)
	wg.Wait()
	b.StopTimer()
	return took
}

func runNoop(b *testing.B, c *client.Client) {
	runJob(b, c, client.Request{Module: noop, MaxTotal: 1000})
}

func runJob(b *testing.B, c *client.Client, r client.Request) {
	in, err := c.Submit(b.Context(), r)
	if err != nil {
		b.Error(err)
		return
	}
	for e, err := range c.Watch(b.Context(), in.Job, false) {
		if err != nil || e.Kind == wire.Ended && e.Reason != record.Finished {
			b.Errorf("%+v, %v", e, err)
		}
	}
}

// The fsync helper returns the median time to sync one block in dir. It pauses 1 ms between writes, so that the
// result includes the wake-up latency of the disk and CPU that a real job sees.
func fsync(b *testing.B, dir string) time.Duration {
	f, err := os.Create(filepath.Join(dir, "sync"))
	if err != nil {
		b.Fatal(err)
	}
	defer f.Close()
	var took []time.Duration
	block := make([]byte, 4096)
	for range 100 {
		time.Sleep(time.Millisecond)
		if _, err := f.Write(block); err != nil {
			b.Fatal(err)
		}
		begin := time.Now()
		if err := f.Sync(); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(begin))
	}
	slices.Sort(took)
	return took[len(took)/2]
}
