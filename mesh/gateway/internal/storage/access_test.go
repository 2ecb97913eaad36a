package storage

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/wire"
)

func TestKnowingAHashGrantsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		blobs := []record.Blob{private(100)}
		missing := f.Admit(f.bob.ID(), blobs)
		envtest.WantRefusal(t, "a missing blob", missing, wire.Invalid)

		secret := f.upload(f.alice, 100)
		f.submit(f.alice, secret)
		for _, b := range []record.Blob{secret, public(secret)} {
			if err := f.Admit(f.bob.ID(), []record.Blob{b}); fmt.Sprint(err) != fmt.Sprint(missing) {
				t.Errorf("another tenant's blob gives %v, want the error for a missing one", err)
			}
		}
		if upload, _ := f.Preflight(f.bob.ID(), blobs); upload != 100 || f.MayRead(f.bob.ID(), secret.Ref) {
			t.Error("another tenant can find or read the blob")
		}
		for _, id := range []record.NodeID{f.alice.ID(), otherGateway(), f.mesh.Keeper.ID()} {
			if !f.MayRead(id, secret.Ref) {
				t.Errorf("%s is a party of the job, but cannot read its input", id.Short())
			}
		}

		f.upload(f.bob, 100)
		f.restart()
		envtest.Must(t, f.Admit(f.bob.ID(), blobs))
		blobs[0].Size--
		envtest.WantRefusal(t, "an understated size", f.Admit(f.bob.ID(), blobs), wire.Invalid)
	})
}

func TestOwnOutputsAndPublicInputsNeedNoUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		weights, output := public(f.upload(f.alice, 100)), f.upload(f.provider.Key, 20)
		_, err := f.finish(f.submit(f.alice, weights), output)
		envtest.Must(t, err)
		f.submit(f.alice, output)
		f.submit(f.bob, weights)
		if upload, err := f.Preflight(f.bob.ID(), []record.Blob{weights, output, output}); upload != 20 || err != nil {
			t.Errorf("the second tenant must upload %d bytes (%v), want only the first one's output", upload, err)
		}
	})
}

func TestBodyOpensOnlyForItsFirstTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		j := f.submit(f.alice)
		sealed, err := f.store.Bytes(j.Value.Body, MaxBody)
		envtest.Must(t, err)
		copied := envtest.Sign(t, f.bob, j.Value)
		f.Apply(follower.Entry{Job: &copied})
		_, err = f.OpenBody(wire.JobRequest{Job: copied, Body: sealed})
		envtest.WantRefusal(t, "submitting another's body", err, wire.Denied)
		_, err = f.ReadBody(copied)
		envtest.WantRefusal(t, "reading another's body", err, wire.Denied)
		_, err = f.ReadBody(j)
		envtest.Must(t, err)
	})
}

func TestProviderCannotPassOffAnotherTenantsBlobAsItsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		secret := f.upload(f.alice, 100)
		f.submit(f.alice, secret)
		j := f.submit(f.bob)
		_, asOutput := f.finish(j, secret)
		_, asSnapshot := f.OpenSnapshot(j, f.provider.ID(), f.seal(record.Snapshot{Blob: secret}, wire.SealSnapshot))
		asEvidence := f.FetchEvidence(t.Context(), j, f.provider.ID(), secret)
		if asOutput == nil || asSnapshot == nil || asEvidence == nil || f.MayRead(f.bob.ID(), secret.Ref) {
			t.Errorf("as an output: %v; as a snapshot: %v; as evidence: %v", asOutput, asSnapshot, asEvidence)
		}
	})
}

func TestUploadsNeedCreditsOrAnOpenJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		f.mesh.Fund(f.alice.ID(), f.alice.ID(), 1)
		f.budgets[f.bob.ID()] = 1
		if !f.MayWrite(f.alice.ID()) || !f.MayWrite(f.bob.ID()) || f.MayWrite(f.provider.ID()) {
			t.Error("not exactly the tenants with credits or a job may upload")
		}
		f.mesh.Fund(f.alice.ID(), f.alice.ID(), 0)
		time.Sleep((env.BalanceCacheTTL + 1) * time.Millisecond)
		if f.MayWrite(f.alice.ID()) {
			t.Error("an account that has spent its credits may still upload")
		}
	})
}

func TestStandbyCopiesInputsAndOutputs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		input, output := private(100), private(20)
		q := f.request(f.alice, input)
		manifest := f.seal(record.Manifest{Stdout: output}, wire.SealManifest)
		for _, data := range [][]byte{q.Body, make([]byte, input.Size), manifest} {
			f.store.remote[grant{otherGateway(), blob.Sum(data)}] = data
		}
		f.store.remote[grant{f.provider.ID(), output.Ref}] = make([]byte, output.Size)

		f.CopyInputs(q.Job, func(body record.Body) { f.GrantInputs(q.Job, body) })
		outcome := record.Outcome{Outputs: blob.Sum(manifest), End: record.Exited}
		r := envtest.Sign(t, f.provider.Key, record.Receipt{Outcome: outcome})
		f.RestoreOutputs(q.Job, follower.Entry{Settle: &record.Settle{Receipt: r}, Time: f.env.Now()})
		time.Sleep(time.Minute)
		if !f.stores(input) || !f.stores(output) || !f.MayRead(f.alice.ID(), output.Ref) {
			t.Error("the standby cannot serve the job's data")
		}
		f.wantCharged(f.alice, 120)
		if _, m, err := f.LoadResult(t.Context(), q.Job, r); err != nil || m.Stdout.Ref != output.Ref {
			t.Errorf("the result is %+v, %v", m, err)
		}
	})
}

func TestCheckpointRestoresOwnersGrantsChargesAndClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		input := f.upload(f.alice, 100)
		j := f.submit(f.alice, input)
		tables := slices.Collect(f.Pack())
		f.restart()
		f.Unpack(slices.Values(tables))
		envtest.WantRefusal(t, "another's body", f.CheckBodyOwner(envtest.Sign(t, f.bob, j.Value)), wire.Denied)
		f.wantCharged(f.alice, 100)
		if !f.MayRead(f.alice.ID(), input.Ref) || !f.claims.isClaimed(input.Ref) {
			t.Error("the input has lost its grant or its claim")
		}
	})
}
