package check_test

import (
	"context"
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// newPartsBench returns a bench whose provider takes a snapshot after every step.
func newPartsBench(t testing.TB, start sandbox.StartFunc) *bench {
	b := newBench(t, start)
	b.mode, b.features, b.tracing.Parts, b.every = record.CheckSample, record.FeatureParts, true, 1
	return b
}

func (f *finishedTask) segments(t testing.TB) []check.Segment {
	t.Helper()
	list := check.Segments(f.claim.Receipt, f.manifest.Snapshots, record.Blob{})
	if len(list) < 2 {
		t.Fatalf("%d snapshots give the segments %+v", len(f.manifest.Snapshots), list)
	}
	return list
}

func (b *bench) checkSegment(f *finishedTask, s check.Segment) check.Verdict {
	b.Helper()
	v, err := b.checker.CheckSegment(b.Context(), f.run, f.claim, s)
	if err != nil {
		b.Fatal(err)
	}
	return v
}

// refunded returns the indexes of the segments whose checks refund the tenant. All others must pass.
func (b *bench) refunded(f *finishedTask) (indexes []int) {
	b.Helper()
	for i, s := range f.segments(b) {
		if v := b.checkSegment(f, s); v.Result.Refunds() {
			indexes = append(indexes, i)
		} else if v.Result != record.CheckPassed {
			b.Errorf("segment %d: %+v", i, v)
		}
	}
	return indexes
}

func TestOnlyTheSegmentWithTheFaultIsRefunded(t *testing.T) {
	const steps, calls = 5, 4
	p, _ := meshtest.Adder(steps, calls)
	for step := range steps {
		b := newPartsBench(t, meshtest.FlipBit(step*calls+2).Start)
		if got := b.refunded(b.provide(t.Context(), b.body(p), nil)); !slices.Equal(got, []int{step}) {
			t.Errorf("a fault in step %d refunds the segments %v", step, got)
		}
	}
}

func TestSegmentsCoverTheBillAndTheSnapshots(t *testing.T) {
	p, _ := meshtest.Adder(5, 4)
	b := newPartsBench(t, worker.InProcess)
	honest := b.provide(t.Context(), b.body(p), nil)
	for name, tc := range map[string]struct {
		forge func(*finishedTask)
		want  []int
	}{
		"nothing":          {func(*finishedTask) {}, nil},
		"an inflated bill": {func(f *finishedTask) { f.claim.Receipt.Usage.Work *= 2 }, []int{4}},
		"other outputs":    {func(f *finishedTask) { f.claim.Outputs[0]++ }, []int{4}},
		"a snapshot of a later step": {func(f *finishedTask) {
			f.manifest.Snapshots[1].Blob = f.manifest.Snapshots[2].Blob
		}, []int{2}}, // That segment is billed, and has no steps.
	} {
		f := *honest
		f.manifest.Snapshots = slices.Clone(f.manifest.Snapshots)
		tc.forge(&f)
		if !slices.Equal(b.refunded(&f), tc.want) {
			t.Errorf("%s: the refunded segments are %v, want %v", name, b.refunded(&f), tc.want)
		}
	}
}

func TestSegmentIsDrawnInProportionToItsBill(t *testing.T) {
	var list []check.Segment
	var total record.Work
	for i, work := range []record.Work{1, 1, 2, 90, 3, 3, 0} {
		from, to := record.Blob{Size: uint64(i)}, record.Blob{Size: uint64(i + 1)}
		list = append(list, check.Segment{From: from, To: to, Work: work})
		total += work
	}
	draws, covered := map[[2]uint64]record.Work{}, 0
	for x := range uint64(total) {
		s, n := check.DrawSegment(list, func(uint64) uint64 { return x })
		key := [2]uint64{s.From.Size, s.To.Size}
		if draws[key]++; draws[key] == s.Work {
			covered += n
		}
	}
	if len(draws) != 4 || draws[[2]uint64{0, 3}] != 4 || draws[[2]uint64{5, 7}] != 3 || covered != len(list) {
		t.Errorf("the draws are %v, and cover %d segments", draws, covered)
	}
}

func TestTraceHoldsExactlyTheDeliveredResponses(t *testing.T) {
	b, lease := newPartsBench(t, worker.InProcess), record.Ref{1}
	requests := make(chan sandbox.Request)
	ctx, cancel := context.WithCancel(t.Context())
	var heads []record.Ref
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		var head record.Ref
		for _, text := range []string{"a", "", "c"} {
			answer := make(chan []byte, 1)
			requests <- sandbox.Request{Body: []byte(text), Answer: answer}
			head = record.NewDelivery(lease, head, []byte(text), <-answer).Head()
			heads = append(heads, head)
		}
	}()
	task := b.provide(ctx, record.Body{Module: b.put(meshtest.CountingService(0)), Service: true}, requests)
	<-done
	if ok, err := b.checker.Traces(lease, task.claim.Trace, heads); !ok || err != nil {
		t.Errorf("the honest deliveries: %v, %v", ok, err)
	}
	other := record.NewDelivery(lease, heads[1], []byte("c"), []byte("other text")).Head()
	if ok, err := b.checker.Traces(lease, task.claim.Trace, append(heads, other)); ok || err != nil {
		t.Errorf("a response that was changed after the trace: %v, %v", ok, err)
	}
	task.claim.Untraced = true
	if v, refuted := task.claim.Refuted(); !refuted || v.Result != record.CheckFailed {
		t.Errorf("the verdict is %+v, %v", v, refuted)
	}
}
