package storage

import (
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/wire"
)

func TestEraseDeletesWhatNoOtherJobRetains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		own, shared, output := f.upload(f.alice, 100), public(f.upload(f.alice, 200)), f.upload(f.provider.Key, 20)
		first, second := f.submit(f.alice, own, shared), f.submit(f.bob, shared)
		_, err := f.finish(first, output)
		envtest.Must(t, err)
		rep, err := f.Erase(first)
		if err != nil || rep.Shared != 1 || f.stores(own) || f.stores(output) || !f.stores(shared) {
			t.Errorf("got %+v, %v; want only the shared blob to remain", rep, err)
		}
		f.wantCharged(f.alice, 200)
		if rep, err := f.Erase(first); err != nil || rep.Bytes != 0 || !f.stores(shared) {
			t.Errorf("a repeated erasure gives %+v, %v", rep, err)
		}
		if _, err := f.Erase(second); err != nil || f.stores(shared) {
			t.Errorf("the shared blob has outlived its last job: %v", err)
		}
	})
}

func TestEraseWaitsForAuditsAndSurvivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		j := f.submit(f.alice)
		release, _ := f.Hold(j.Ref())
		_, err := f.Erase(j)
		envtest.WantRefusal(t, "erasing during an audit", err, wire.Unavailable)
		release()
		_, err = f.Erase(j)
		envtest.Must(t, err)

		f.restart()
		_, err = f.ReadBody(j)
		envtest.WantRefusal(t, "an erased body", err, wire.NotFound)
		if _, ok := f.Hold(j.Ref()); ok {
			t.Error("an audit or a copy of an erased job can start")
		}
		f.pass(72 * time.Hour)
		if files, _ := os.ReadDir(f.env.Path(erasedDir)); len(files) != 0 || f.IsErased(j.Ref()) {
			t.Error("the tombstone has outlasted the job's retention")
		}
	})
}

func TestProviderCanHaveOnlyItsOwnLostUploadsErased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		j := f.submit(f.alice)
		envtest.Must(t, f.env.Ledger.Write(t.Context(), record.Entry{Kind: record.TypeLease, Lease: new(f.lease(j, 0))}))
		lost, foreign, retained := f.upload(f.provider.Key, 10), f.upload(f.bob, 20), f.upload(f.provider.Key, 30)
		f.submit(f.bob, f.upload(f.bob, 30))
		envtest.Answer(f.provider, wire.Forget, func(wire.ForgetRequest) (wire.ForgetReply, error) {
			return wire.ForgetReply{Outputs: []record.Ref{lost.Ref, foreign.Ref, retained.Ref}}, nil
		})
		pending, _, err := f.EraseOnProviders(t.Context(), j.Ref())
		if err != nil || len(pending) != 0 || f.stores(lost) || !f.stores(foreign) || !f.stores(retained) {
			t.Errorf("pending: %v, %v; want only the lost upload to be erased", pending, err)
		}
		f.mesh.Disconnect(f.provider.ID())
		pending, _, err = f.EraseOnProviders(t.Context(), j.Ref())
		if err != nil || !slices.Equal(pending, []record.NodeID{f.provider.ID()}) {
			t.Errorf("pending: %v, %v; want the silent provider", pending, err)
		}
	})
}

func TestDeferredErasureFreesTheQuotaAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		own, shared := f.upload(f.alice, 100), f.upload(f.alice, 200)
		first, second := f.submit(f.alice, own, shared), f.submit(f.alice, shared)
		for i, j := range []Job{first, second} {
			_, err := f.EraseAfterChecks(j)
			envtest.Must(t, err)
			f.wantCharged(f.alice, []int64{200, 0}[i])
		}
		f.EraseDeferred(f.env.Now(), func(job record.Ref) bool { return job == second.Ref() })
		if f.stores(own) || !f.stores(shared) {
			t.Error("want exactly the data of the pending check to remain")
		}
	})
}

func TestDataKeptForACheckIsErasedOnlyAfterItsRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		j, output := f.submit(f.alice), f.upload(f.provider.Key, 20)
		j.Value.Audit = record.AuditSelf
		var r record.Receipt
		var err error
		r.Outputs, err = f.finish(j, output)
		envtest.Must(t, err)
		envtest.Must(t, f.RetainForCheck(j, r, f.env.Now()+record.DeliveryPeriod))
		renewed := f.env.Now() + record.DeliveryPeriod/2
		envtest.Must(t, f.Renew(j, Renewal{Until: renewed}))
		for _, now := range []record.Millis{renewed - 1, renewed} {
			f.EraseDeferred(now, func(record.Ref) bool { return false })
			if f.stores(output) != (now < renewed) {
				t.Errorf("%d ms before the end of the retention, the output is stored: %v", renewed-now, f.stores(output))
			}
		}
	})
}
