package check_test

import (
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/worker"
)

// newEvidenceBench returns a bench with so slow a reference GPU that an Adder commits after every fourth call.
func newEvidenceBench(t testing.TB, start sandbox.StartFunc) *bench {
	b := newPartsBench(t, start)
	b.features |= record.FeatureEvidence
	b.tracing.Commit = true
	b.checker.Params.Bandwidth = 30_000
	return b
}

func (b *bench) intervals(f *finishedTask) []check.Interval {
	b.Helper()
	list, err := b.checker.Intervals(f.claim, record.Blob{})
	if err != nil || len(list) < 2 {
		b.Fatalf("the intervals are %+v, %v", list, err)
	}
	return list
}

// reproduce returns the state before an interval, which the provider computes from one of its snapshots if it can.
func (b *bench) reproduce(f *finishedTask, x check.Interval) record.Blob {
	b.Helper()
	if x.IsFirst() {
		return record.Blob{}
	}
	provider, run := *b.checker, f.run
	provider.Pool = b.provider
	for _, s := range f.manifest.Snapshots {
		if s.Used.Fuel < x.From.Fuel {
			run.Resume = s.Blob
		}
	}
	state, err := provider.Reproduce(b.Context(), run, x.From.Step)
	if err != nil || state.Size == 0 || state.Size > check.MaxStateBlob(x.From) {
		b.Fatalf("the state at step %d has %d bytes, %v", x.From.Step, state.Size, err)
	}
	return state
}

// checkInterval recomputes an interval as a gateway does. A state that is not the committed one leaves it unproven.
func (b *bench) checkInterval(f *finishedTask, x check.Interval, state record.Blob) check.Verdict {
	b.Helper()
	if !x.IsFirst() {
		opens, err := b.checker.Opens(b.Context(), state, x.From)
		if err != nil {
			b.Fatal(err)
		}
		if !opens {
			return check.Verdict{Result: record.CheckUnproven, Why: check.WhyWrongState}
		}
	}
	part, run := f.claim.IntervalPart(f.run.Recomputation, x, state), f.run
	run.Recomputation, run.Limit = part.Task, check.IntervalLimit
	got, err := b.checker.Recompute(b.Context(), run)
	if err != nil {
		b.Fatal(err)
	}
	return part.Judge(got)
}

// failedIntervals returns the indexes of the intervals that fail their checks. All others must pass.
func (b *bench) failedIntervals(f *finishedTask) (indexes []int) {
	b.Helper()
	for i, x := range b.intervals(f) {
		switch v := b.checkInterval(f, x, b.reproduce(f, x)); v.Result {
		case record.CheckFailed:
			indexes = append(indexes, i)
		case record.CheckPassed:
		default:
			b.Errorf("interval %d: %+v", i, v)
		}
	}
	return indexes
}

func TestCommitmentsDoNotDependOnSnapshots(t *testing.T) {
	p, _ := meshtest.Adder(12, 2)
	var want []check.Interval
	for _, every := range []uint64{0, 1} {
		b := newEvidenceBench(t, worker.InProcess)
		b.every = every
		f := b.provide(t.Context(), b.body(p), nil)
		if failed := b.failedIntervals(f); failed != nil {
			t.Errorf("with snapshots every %d ns, the intervals %v fail", every, failed)
		}
		got := b.intervals(f)
		for i := range got { // The jobs differ in their random seeds.
			got[i].From.Digest, got[i].To.Digest = [32]byte{}, [32]byte{}
		}
		if len(got) != 6 || want != nil && !slices.Equal(got, want) {
			t.Errorf("with snapshots every %d ns, the intervals are %+v", every, got)
		}
		want = got
	}
}

func TestOnlyTheIntervalWithTheFaultFails(t *testing.T) {
	const steps, calls = 5, 4
	p, _ := meshtest.Adder(steps, calls)
	for step := range steps {
		b := newEvidenceBench(t, meshtest.WrongAt(step*calls+2).Start)
		if got := b.failedIntervals(b.provide(t.Context(), b.body(p), nil)); !slices.Equal(got, []int{step}) {
			t.Errorf("a fault in step %d fails the intervals %v", step, got)
		}
	}
}

func TestLastIntervalCoversTheBillAndTheOutputs(t *testing.T) {
	p, _ := meshtest.Adder(5, 4)
	b := newEvidenceBench(t, worker.InProcess)
	honest := b.provide(t.Context(), b.body(p), nil)
	for name, forge := range map[string]func(*check.Claim){
		"an inflated bill": func(c *check.Claim) { c.Receipt.Usage.Work += 3 },
		"invented rent":    func(c *check.Claim) { c.Receipt.Usage = c.Receipt.Usage.WithRent(1e6, 3_600_000) },
		"other outputs":    func(c *check.Claim) { c.Outputs[0]++ },
		"another exit":     func(c *check.Claim) { c.Receipt.Exit++ },
	} {
		f := *honest
		forge(&f.claim)
		if got := b.failedIntervals(&f); !slices.Equal(got, []int{4}) {
			t.Errorf("%s fails the intervals %v", name, got)
		}
	}
}

// A provider that leaves out a commitment cannot make an interval longer: the recomputation ends where that one is due.
func TestMissingCommitmentFailsAtOnce(t *testing.T) {
	p, _ := meshtest.Adder(50, 4)
	b := newEvidenceBench(t, worker.InProcess)
	b.tracing.Commit = false
	f := b.provide(t.Context(), b.body(p), nil)
	got, err := b.checker.Recompute(t.Context(), f.run)
	if v := check.Judge(f.claim, got, false); err != nil || v.Result != record.CheckFailed || got.Trace.Calls != 4 {
		t.Errorf("after %d kernel calls: %+v, %v", got.Trace.Calls, v, err)
	}
}

// rewrite returns a copy of a snapshot with another State, and with the bytes after it passed through a function.
func (b *bench) rewrite(state record.Blob, change func(*snapshot.State), rest func([]byte) []byte) record.Blob {
	b.Helper()
	files := taskspec.NewFiles(b.checker.Blobs)
	defer files.Close()
	at, errOpen := files.Read(state)
	data, errRead := io.ReadAll(io.NewSectionReader(at, 0, int64(state.Size)))
	in, s, err := snapshot.NewReader(io.NewSectionReader(at, 0, int64(state.Size)))
	if errOpen != nil || errRead != nil || err != nil {
		b.Fatal(errOpen, errRead, err)
	}
	change(&s)
	header := new(appender)
	w, err := snapshot.NewWriter(header, s)
	if err != nil || w.Flush() != nil {
		b.Fatal(err)
	}
	return b.put(append(*header, rest(data[in.Offset():])...))
}

type appender []byte

func (a *appender) Write(p []byte) (int, error) {
	*a = append(*a, p...)
	return len(p), nil
}

// Whatever a provider changes in a state, it gets no verdict but unproven, or else the one for the true state.
func TestForgedStateExcusesNothing(t *testing.T) {
	p, _ := meshtest.Adder(5, 4)
	b := newEvidenceBench(t, meshtest.WrongAt(10).Start)
	f := b.provide(t.Context(), b.body(p), nil)
	x := b.intervals(f)[2]
	state := b.reproduce(f, x)
	type change = func(*snapshot.State)
	same, kept := func(*snapshot.State) {}, func(b []byte) []byte { return b }
	const failed, unproven = record.CheckFailed, record.CheckUnproven
	for name, tc := range map[string]struct {
		change change
		rest   func([]byte) []byte
		want   record.CheckResult
	}{
		"nothing":         {same, kept, failed},
		"another release": {func(s *snapshot.State) { s.Ran = "wazero 9" }, kept, failed},
		"a shortage":      {func(s *snapshot.State) { s.Trace.Constrained = true }, kept, failed},
		"a full trace":    {func(s *snapshot.State) { s.Trace.Size = math.MaxUint32 }, kept, failed},
		"a cached input":  {func(s *snapshot.State) { s.Cached = []snapshot.Part{{Blob: "none"}} }, kept, failed},
		"a tolerance":     {func(s *snapshot.State) { s.Trace.Tolerant = true }, kept, unproven},
		"less work":       {func(s *snapshot.State) { s.Device.Picos /= 2 }, kept, unproven},
		"no commitments":  {func(s *snapshot.State) { s.Trace.NextCommit = math.MaxUint64 }, kept, unproven},
		"a huge buffer":   {func(s *snapshot.State) { s.Device.Buffers[0].Size = 1 << 60 }, kept, unproven},
		"a huge stream": {
			func(s *snapshot.State) { s.Streams = append(s.Streams, snapshot.Stream{Size: 1 << 60}) }, kept, unproven,
		},
		"an unknown stream": {
			func(s *snapshot.State) { s.Streams = append(s.Streams, snapshot.Stream{Name: "x"}) }, kept, failed,
		},
		"a log line":     {func(s *snapshot.State) { s.Log = []snapshot.Line{{Text: "x"}} }, kept, unproven},
		"no trace":       {func(s *snapshot.State) { s.Trace = nil }, kept, unproven},
		"another weight": {same, func(b []byte) []byte { b[len(b)-1]++; return b }, unproven},
		"a truncation":   {same, func(b []byte) []byte { return b[:len(b)-1] }, unproven},
		"trailing data":  {same, func(b []byte) []byte { return append(b, 0) }, failed},
	} {
		if v := b.checkInterval(f, x, b.rewrite(state, tc.change, tc.rest)); v.Result != tc.want {
			t.Errorf("%s: %+v, want %v", name, v, tc.want)
		}
	}
}

func TestEveryIntervalIsDrawnOftenEnough(t *testing.T) {
	const draws = 40_000
	rng := rand.New(rand.NewPCG(1, 2))
	for _, bills := range [][]record.Work{{5, 5}, {10, 10, 10, 10, 1}, {0, 90, 1, 1, 1, 1, 1, 1, 4}, {0, 0, 0}} {
		list, counts := make([]check.Interval, len(bills)), make([]float64, len(bills))
		var total record.Work
		for i, work := range bills {
			list[i].Work = work
			total += work
		}
		for range draws {
			for _, i := range check.DrawIntervals(list, rng.Uint64N) {
				counts[i]++
			}
		}
		for i, n := range counts {
			least := max(1/float64(len(bills)-1), float64(bills[i])/float64(max(total, 1)))
			if n/draws < least-0.01 || i == len(bills)-1 && n != draws {
				t.Errorf("interval %d of %v is drawn with the probability %.3f", i, bills, n/draws)
			}
		}
	}
}
