package plan

import (
	"crypto/ed25519"
	"slices"
	"testing"

	"idlemesh/ledger/record"
)

// A chainFixture is a durable service without retries, whose entries are a second apart.
type chainFixture struct {
	State
	t     *testing.T
	now   record.Millis
	lease record.Signed[record.Lease]
}

func signedBySomeone[T record.Record](t *testing.T, value T) record.Signed[T] {
	s, err := record.Sign(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), value)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func newChainFixture(t *testing.T, mode record.CheckMode) *chainFixture {
	f := &chainFixture{t: t}
	job := signedBySomeone(t, record.Job{
		Shards: 1, MaxTotal: 1_000_000, Expires: 1 << 40, Retention: 60_000, Check: mode,
		Needs: record.Needs{Features: record.FeatureDurable},
	})
	f.add(record.Entry{Kind: record.TypeJob, Job: &job})
	f.begin(record.Ref{}, f.Reserve())
	return f
}

func (f *chainFixture) add(e record.Entry) {
	f.t.Helper()
	f.now += 1000
	if err := f.Apply(f.now, e); err != nil {
		f.t.Fatal(err)
	}
}

func (f *chainFixture) begin(renews record.Ref, reserve record.Amount) {
	bid := signedBySomeone(f.t, record.Bid{Job: f.ID})
	f.lease = signedBySomeone(f.t,
		record.Lease{Bid: bid, Job: f.ID, Attempt: f.Tasks[0].Attempt + 1, Reserve: reserve, Renews: renews})
	f.add(record.Entry{Kind: record.TypeLease, Lease: &f.lease})
}

func (f *chainFixture) settleSaved(pay record.Amount, drawn bool) {
	r := record.Receipt{Lease: f.lease.Ref(),
		Job: f.ID, Attempt: f.lease.Value.Attempt, End: record.Saved, Usage: record.Usage{Fuel: 1}, Outputs: f.lease.Ref()}
	f.add(record.Entry{Kind: record.TypeSettle, Settle: &record.Settle{
		Receipt: signedBySomeone(f.t, r), Voucher: signedBySomeone(f.t, record.Voucher{Amount: pay}), Drawn: drawn,
	}})
}

func (f *chainFixture) check(lease record.Ref, result record.CheckResult) {
	f.add(record.Entry{Kind: record.TypeCheck, Check: &record.Check{Job: f.ID, Lease: lease, Result: result}})
}

func TestChainKeepsOnlyTheLeasesThatMatter(t *testing.T) {
	for _, mode := range []record.CheckMode{record.CheckSample, record.CheckAll} {
		f := newChainFixture(t, mode)
		var ended record.Ref
		for n := range 100 {
			origin, reserve := ended, f.RenewalReserve(7, true)
			ended = f.lease.Ref()
			f.settleSaved(7, true)
			if got := f.Reserve(); got != reserve {
				t.Fatalf("the renewal was to reserve %v, and %v are left", reserve, got)
			}
			f.begin(record.RunOf(f.lease), reserve)
			if list := f.Tasks[0].Interim; len(list) != 1 || list[0].Origin != origin {
				t.Fatalf("after %d leases, the task lists %+v", n, list)
			}
			f.check(ended, record.CheckPassed)
		}
		if task := f.Tasks[0]; task.Runs() != 1 || task.IsRefuted() || task.Chain.State != ended || f.IsAsleep() {
			t.Errorf("the task is %+v", task)
		}
		f.settleSaved(7, true)
		f.check(f.lease.Ref(), record.CheckFailed)
		if !f.Tasks[0].IsRefuted() {
			t.Error("a failed lease does not refute its service")
		}
	}
}

func TestOnlyLossesInARowEndAService(t *testing.T) {
	f := newChainFixture(t, record.CheckSample)
	f.Job.Value.Retries = 1
	lose := func() { f.add(record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: f.lease.Ref()}}) }
	for range 3 {
		lose()
		f.begin(record.Ref{}, f.Reserve())
		f.settleSaved(7, false)
		f.begin(record.RunOf(f.lease), f.Reserve())
	}
	lose()
	f.begin(record.Ref{}, f.Reserve())
	lose()
	if task := f.Tasks[0]; task.Phase != Failed || task.Runs() != 5 {
		t.Errorf("after two losses in a row, the task is %+v", task)
	}
}

func TestServiceSleepsUntilItIsWokenOrItsRetentionEnds(t *testing.T) {
	f := newChainFixture(t, record.CheckSample)
	f.settleSaved(7, false)
	if _, over := f.End(f.now + 60_000); over || !f.IsAsleep() || len(slices.Collect(f.Todo(f.now))) > 0 {
		t.Errorf("the service does not sleep: %+v", f.Tasks[0])
	}
	if why, _ := f.End(f.now + 60_001); why != record.Expired {
		t.Errorf("after its retention, the service ends as %v", why)
	}
	f.now += 50_000
	f.Wake(f.now)
	if todo := slices.Collect(f.Todo(f.now)); len(todo) != 1 || todo[0].Attempt != 2 || todo[0].Since != f.now {
		t.Errorf("the woken service wants %+v", todo)
	}
	f.begin(record.Ref{}, f.Reserve())
	f.add(record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: f.lease.Ref()}})
	if task := f.Tasks[0]; task.Phase != Failed || task.Runs() != 1 || task.Chain.Awake != 2000 {
		t.Errorf("after a loss without retries, the task is %+v", task)
	}
}
