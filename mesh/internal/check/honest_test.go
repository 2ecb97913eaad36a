package check_test

import (
	"bytes"
	"context"
	"flag"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

var (
	honestRuns = flag.Int("checks", 300, "number of honest runs to check")
	device     = flag.String("device", "cpu", "device of the original runs")
)

// A bench runs tasks as a provider does, and checks them on the CPU.
type bench struct {
	testing.TB
	provider *sandbox.Pool
	checker  *check.Runner
	tracing  sandbox.Tracing
	mode     record.CheckMode
	features record.Features    // what the job needs
	forge    func(*check.Claim) // changes the claim before its check, unless it is nil
	every    uint64             // see sandbox.Spec.Every
}

func newPool(t testing.TB, device string, start sandbox.StartFunc) *sandbox.Pool {
	p := sandbox.NewPool(sandbox.Config{Start: start, Device: device, Spares: -1})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- p.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	return p
}

func newBench(t testing.TB, start sandbox.StartFunc) *bench {
	store, err := blob.Open(t.TempDir(), nil, blob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return &bench{TB: t, provider: newPool(t, *device, start),
		checker: &check.Runner{Pool: newPool(t, "cpu", worker.InProcess), Blobs: store, Params: record.DefaultParams()}}
}

func (b *bench) put(data []byte) record.Blob {
	if len(data) == 0 {
		return record.Blob{}
	}
	ref, err := b.checker.Blobs.PutBytes(data)
	if err != nil {
		b.Fatal(err)
	}
	return record.Blob{Ref: ref, Size: uint64(len(data))}
}

// A recordingHost keeps a run's outputs in memory.
type recordingHost struct {
	*taskspec.Files
	out      map[string]*bytes.Buffer
	requests chan sandbox.Request
	saved    func(sandbox.Usage, []byte)
}

type nopCloser struct{ io.Writer }

func (nopCloser) Close() error { return nil }

func (h recordingHost) Create(name string) (io.WriteCloser, error) {
	if name == sandbox.Snapshot {
		h.buffer(name).Reset()
	}
	return nopCloser{h.buffer(name)}, nil
}

func (h recordingHost) Event(e sandbox.Event) {
	if e.Kind == sandbox.Saved {
		h.saved(*e.Used, h.buffer(sandbox.Snapshot).Bytes())
	}
}

func (h recordingHost) Requests() <-chan sandbox.Request { return h.requests }

func (h recordingHost) buffer(name string) *bytes.Buffer {
	if h.out[name] == nil {
		h.out[name] = new(bytes.Buffer)
	}
	return h.out[name]
}

// A finishedTask is what a gateway has of a task that has ended.
type finishedTask struct {
	run      check.Run
	claim    check.Claim
	manifest record.Manifest
}

// judge runs a job's task until it ends or ctx is cancelled, and returns the verdict of its check.
func (b *bench) judge(ctx context.Context, body record.Body, requests chan sandbox.Request) check.Verdict {
	b.Helper()
	task := b.provide(ctx, body, requests)
	if task == nil {
		return check.Verdict{Result: record.CheckSkipped}
	}
	got, err := b.checker.Recompute(b.Context(), task.run)
	if err != nil {
		b.Fatal(err)
	}
	return check.Judge(task.claim, got, false)
}

func (b *bench) usage(u sandbox.Usage) record.Usage {
	return record.Usage{Fuel: u.Fuel, Work: record.Work(u.Work) + b.checker.Params.GuestWork(u.Fuel)}
}

// provide runs a job's task as its provider. It returns nil if the run was cancelled before it started.
func (b *bench) provide(ctx context.Context, body record.Body, requests chan sandbox.Request) *finishedTask {
	b.Helper()
	job, err := record.Sign(meshtest.NewKey(b), record.Job{
		Shards: 1, Check: b.mode, Needs: record.Needs{Features: b.features},
	})
	var snapshots []record.Snapshot
	h := recordingHost{taskspec.NewFiles(b.checker.Blobs), map[string]*bytes.Buffer{}, requests,
		func(u sandbox.Usage, data []byte) {
			snapshots = append(snapshots, record.Snapshot{Blob: b.put(data), Used: b.usage(u)})
		}}
	defer h.Close()
	s, errSpec := h.Spec(taskspec.Task{Job: job, Body: body}, b.checker.Params)
	s.Trace, s.Every = &b.tracing, b.every
	res, errRun := b.provider.Execute(ctx, "tenant", s, h)
	if err != nil || errSpec != nil || errRun != nil || res.End != sandbox.Exited && res.End != sandbox.Cancelled {
		b.Fatal(err, errSpec, errRun, res)
	}
	if res.End == sandbox.Exited && res.Exit != 0 {
		b.Fatalf("exit code %d: %s", res.Exit, h.buffer("stderr"))
	}
	if res.Trace == nil {
		return nil
	}
	x := res.Trace
	c := check.Claim{Trace: record.Trace{
		Steps: x.Steps, Calls: x.Calls, Chain: x.Chain, Cut: x.Cut, Tolerant: x.Tolerant,
		Inline: h.buffer(sandbox.Events).Bytes(),
	}}
	c.Receipt.Ran, c.Receipt.End, c.Receipt.Exit = res.Ran, record.End(res.End), res.Exit
	c.Receipt.Usage = b.usage(res.Usage)
	m := b.manifest(h, res)
	if c.Outputs, err = b.checker.HashOutputs(m); err != nil {
		b.Fatal(err)
	}
	m.Snapshots = snapshots
	if b.forge != nil {
		b.forge(&c)
	}
	return &finishedTask{check.Run{Job: job, Recomputation: c.Recomputation(body, 0)}, c, m}
}

func (b *bench) manifest(h recordingHost, res sandbox.Result) record.Manifest {
	stored := func(name string) record.Blob { return b.put(h.buffer(name).Bytes()) }
	m := record.Manifest{Stdout: stored("stdout"), Stderr: stored("stderr"), Log: stored("log")}
	for name := range h.out {
		if file, ok := strings.CutPrefix(name, "out/"); ok {
			m.Outputs = append(m.Outputs, record.Output{Name: file, Blob: stored(name)})
		}
	}
	for _, x := range res.Metrics {
		m.Metrics = append(m.Metrics, record.Metric(x))
	}
	return m
}

// randomProgram returns a module that runs a random list of kernels on random bits, with some NaNs among them.
func randomProgram(rng *rand.Rand, ops ...kernel.Op) meshtest.Program {
	p := meshtest.Program{Steps: 1 + rng.IntN(3), Data: make([]float32, 3*256)}
	for i := range p.Data {
		p.Data[i] = float32(rng.NormFloat64())
	}
	for range 1 + rng.IntN(6) {
		part := rng.Perm(3)
		at := func(i int) kernel.Operand { return kernel.Operand{Buffer: 1, Offset: 1024 * uint64(part[i])} }
		c := kernel.Command{Op: ops[rng.IntN(len(ops))], Dst: at(0), A: at(1), B: at(2), M: 1 + rng.Uint32N(16), N: 16}
		switch c.Op {
		case kernel.Gemm, kernel.GemmFast:
			c.K = 1 + rng.Uint32N(16)
		case kernel.Softmax:
			c.B = kernel.Operand{}
		case kernel.Unary:
			c.B, c.Params[0] = kernel.Operand{}, kernel.Neg+rng.Uint32N(kernel.Erf)
		}
		p.List = append(p.List, c)
	}
	return p
}

var exactOps = []kernel.Op{kernel.Gemm, kernel.Add, kernel.Mul, kernel.Softmax, kernel.Unary, kernel.SwiGLU}

func (b *bench) body(p meshtest.Program) record.Body { return record.Body{Module: b.put(p.Wasm())} }

// A cancellation can arrive inside any host call.
func TestInterruptedRunsPass(t *testing.T) {
	var cancel context.CancelFunc
	var after int
	interrupt := meshtest.Cheat(func(c meshtest.Call) error {
		if c.Index == after {
			cancel()
		}
		return c.Honest()
	})
	b, rng := newBench(t, interrupt.Start), rand.New(rand.NewPCG(2, 2))
	for after = 1; after <= 100; after++ {
		p := randomProgram(rng, exactOps...)
		var ctx context.Context
		ctx, cancel = context.WithCancel(t.Context())
		p.Steps = 1 << 30
		if v := b.judge(ctx, b.body(p), nil); v.Result != record.CheckPassed {
			t.Errorf("cancelled at call %d: %+v", after, v)
		}
		cancel()
	}
}

func TestInexactDeviceIsComparedWithinATolerance(t *testing.T) {
	rounds := meshtest.ModelCheats()["noise"]
	skips := meshtest.Cheat(func(meshtest.Call) error { return nil })
	for name, tc := range map[string]struct {
		cheat   meshtest.Cheat
		inexact bool
		op      kernel.Op
		want    record.CheckResult
	}{
		"an inexact device rounds differently": {rounds, true, kernel.Gemm, record.CheckClose},
		"an inexact device skips kernels":      {skips, true, kernel.Gemm, record.CheckSuspect},
		"an exact device rounds differently":   {rounds, false, kernel.Gemm, record.CheckFailed},
		"a relaxed kernel":                     {meshtest.Call.Honest, false, kernel.GemmFast, record.CheckClose},
	} {
		b := newBench(t, tc.cheat.StartAsGPU)
		b.tracing.Inexact = tc.inexact
		if v := b.judge(t.Context(), b.body(randomProgram(rand.New(rand.NewPCG(3, 3)), tc.op)), nil); v.Result != tc.want {
			t.Errorf("%s: %+v, want %v", name, v, tc.want)
		}
	}
}
