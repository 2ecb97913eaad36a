package storage

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/wire"
)

func TestQuotaCountsEachBlobOnceUntilItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		input := f.upload(f.alice, 600)
		f.submit(f.alice, input, input)
		f.upload(f.alice, 600)
		f.upload(f.alice, testQuota-600)
		f.upload(f.bob, testQuota)
		if f.MayStore(f.alice.ID(), record.Ref{1}, 1) || f.Room(f.alice.ID()) != 0 {
			t.Error("a full quota has room")
		}
		f.submit(f.alice, input)
		envtest.WantRefusal(t, "a byte over the quota", f.Admit(f.alice.ID(), []record.Blob{private(1)}), wire.Funds)
		envtest.WantRefusal(t, "a size that overflows", f.Admit(f.alice.ID(), []record.Blob{{Size: 1 << 63}}), wire.Funds)

		f.pass(2 * time.Hour) // The upload that no job uses has expired.
		f.wantCharged(f.alice, 600)
		f.pass(48 * time.Hour)
		f.wantCharged(f.alice, 0)
		if f.MayUse(f.alice.ID(), input.Ref) || f.claims.isClaimed(input.Ref) {
			t.Error("an input has outlasted its retention")
		}
	})
}

func TestQuotaIsProportionalToCredits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 100)
		for i, c := range []struct {
			free, escrow record.Amount
			want         uint64
		}{{0, 0, 0}, {25, 0, 250}, {25, 50, 750}, {100, 0, testQuota}, {5000, 0, testQuota}} {
			tenant := record.NodeID{1, byte(i)}
			f.mesh.Fund(tenant, tenant, c.free)
			f.budgets[tenant] = c.escrow
			_, err := f.Preflight(tenant, []record.Blob{{Size: c.want + 1}})
			envtest.WantRefusal(t, "a byte more than the credits back", err, wire.Funds)
			if got := f.Room(tenant); got != c.want || f.MayStore(tenant, record.Ref{1}, int64(c.want+1)) {
				t.Errorf("%d free and %d in escrow back %d bytes, want exactly %d", c.free, c.escrow, got, c.want)
			}
		}
		f.mesh.Disconnect(f.mesh.Keeper.ID())
		envtest.WantRefusal(t, "an unknown balance", f.Admit(f.alice.ID(), []record.Blob{private(1)}), wire.Unavailable)
	})
}

func TestKeysOfAnAccountShareItsQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 100)
		f.mesh.Fund(f.alice.ID(), f.alice.ID(), 100)
		f.mesh.Fund(f.bob.ID(), f.alice.ID(), 100)
		f.upload(f.alice, 600)
		f.upload(f.bob, 300)
		f.wantCharged(f.alice, 900)
		f.wantCharged(f.bob, 900)
	})
}

func TestOnlyAnUnusedUploadCanBeAbandonedAndOnlyByItsSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		used, unused := f.upload(f.alice, 100), f.upload(f.alice, 20)
		f.submit(f.alice, used)
		f.MayStore(f.bob.ID(), unused.Ref, 20) // This upload begins, but proves no possession.
		for _, caller := range []record.NodeID{f.bob.ID(), f.alice.ID()} {
			q := wire.AbandonRequest{Blobs: []record.Ref{used.Ref, unused.Ref}}
			_, err := f.abandon(t.Context(), wire.Caller{ID: caller}, q)
			envtest.Must(t, err)
			if !f.stores(used) || f.stores(unused) != (caller == f.bob.ID()) {
				t.Errorf("the input is stored: %v; the unused upload: %v", f.stores(used), f.stores(unused))
			}
		}
		f.wantCharged(f.alice, 100)
	})
}

func TestRenewalExtendsTheRetentionOfOutputs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		j, output := f.submit(f.alice), f.upload(f.provider.Key, 20)
		manifest, err := f.finish(j, output)
		envtest.Must(t, err)
		f.pass(47 * time.Hour)
		f.wantCharged(f.alice, 20)
		envtest.Must(t, f.Renew(j, Renewal{Until: OutputsUntil(j.Value, f.env.Now()), Manifests: []record.Ref{manifest}}))
		for _, want := range []bool{true, false} {
			f.pass(47 * time.Hour)
			if got := f.MayRead(f.alice.ID(), output.Ref); got != want {
				t.Errorf("the tenant may read its output: %v, want %v", got, want)
			}
		}
	})
}

func TestBlobCannotOutgrowTheQuotaInASecondOffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		if !f.MayStore(f.alice.ID(), record.Ref{1}, 1) || f.MayStore(f.alice.ID(), record.Ref{1}, testQuota+1) {
			t.Error("only the first offer was checked")
		}
	})
}

func TestLargeOutputsMustFitTheQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		f.upload(f.alice, 300)
		check := func(features record.Features, shards uint32, output uint64) error {
			terms := record.Job{Shards: shards, Needs: record.Needs{Features: features}, Limits: record.Limits{Output: output}}
			return f.CheckOutputs(f.alice.ID(), terms, []record.Blob{private(100)})
		}
		const room, large = testQuota - 400, record.FeatureLargeOutputs
		envtest.Must(t, check(large, 1, room))
		envtest.Must(t, check(large, 2, room/2))
		envtest.Must(t, check(0, 1, 1<<30))
		envtest.WantRefusal(t, "a byte over the quota", check(large, 1, room+1), wire.Funds)
		envtest.WantRefusal(t, "two tasks over the quota", check(large, 2, room/2+1), wire.Funds)
		envtest.WantRefusal(t, "a total that overflows", check(large, 2, 1<<63), wire.Funds)
	})
}
