package storage

import (
	"context"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

const testQuota = 1000

// A fixture is a service with a real blob store. It stands in for the supervisor and the fleet.
type fixture struct {
	*Service
	t     *testing.T
	mesh  *envtest.Mesh
	store *fakeRemote

	alice, bob identity.Key // tenants
	provider   envtest.Peer

	open    map[record.Ref]bool
	budgets map[record.NodeID]record.Amount
	banned  map[record.NodeID]bool
}

func (f *fixture) HasJobs(tenant record.NodeID) bool             { return f.budgets[tenant] > 0 }
func (f *fixture) Budgets(tenant record.NodeID) record.Amount    { return f.budgets[tenant] }
func (f *fixture) OutputLimits(record.NodeID) []uint64           { return nil }
func (f *fixture) IsOpen(job record.Ref) bool                    { return f.open[job] }
func (f *fixture) RestoreData(context.Context, record.Ref) error { return nil }
func (f *fixture) WarmCopies([]record.Blob) []wire.WarmCopy      { return nil }

func (f *fixture) CheckKey(key record.NodeID) error {
	if f.banned[key] {
		return wire.Refuse(wire.Denied, "banned")
	}
	return nil
}

// A fakeRemote is a blob store that downloads from a map.
type fakeRemote struct {
	*blob.Store
	remote map[grant][]byte // by holder and blob
}

func (s *fakeRemote) Fetch(_ context.Context, ref record.Ref, _ int64, _ func(int64), holders ...record.NodeID) error {
	data, ok := s.remote[grant{holders[0], ref}]
	if !ok {
		return wire.Refuse(wire.NotFound, "no such blob")
	}
	_, err := s.PutBytes(data)
	return err
}

// newFixture returns a fixture in a mesh where minBalance backs the whole quota.
func newFixture(t *testing.T, minBalance record.Amount) *fixture {
	store, err := blob.Open("", nil, blob.Config{})
	envtest.Must(t, err)
	m := envtest.New(t, envtest.Config{
		Dir: t.TempDir(), Change: func(m *record.Mesh) { m.Params.Rent.MinBalance = minBalance },
	})
	f := &fixture{
		t: t, mesh: m, store: &fakeRemote{store, map[grant][]byte{}},
		alice: envtest.NewKey(t), bob: envtest.NewKey(t), provider: m.AddPeer(),
		open: map[record.Ref]bool{}, budgets: map[record.NodeID]record.Amount{}, banned: map[record.NodeID]bool{},
	}
	f.restart()
	t.Cleanup(func() { f.Close() })
	return f
}

// restart replaces the service with one that has only its files and blobs.
func (f *fixture) restart() {
	if f.Service != nil {
		f.Close()
	}
	f.Service = New(f.mesh.Env, Config{Blobs: f.store, Quota: func() int64 { return testQuota }, Jobs: f, Providers: f})
}

// pass lets time pass, and then sweeps.
func (f *fixture) pass(d time.Duration) {
	time.Sleep(d)
	f.Expire(f.env.Now())
}

// private describes the encrypted blob of a size. Blobs of equal size are equal.
func private(size int) record.Blob {
	return record.Blob{Ref: blob.Sum(make([]byte, size)), Size: uint64(size), Key: make([]byte, 32)}
}

func public(b record.Blob) record.Blob { return record.Blob{Ref: b.Ref, Size: b.Size} }

// upload makes the calls that the blob store makes when it receives private(size).
func (f *fixture) upload(from identity.Key, size int) record.Blob {
	f.t.Helper()
	b := private(size)
	if !f.MayStore(from.ID(), b.Ref, int64(size)) {
		f.t.Fatalf("an upload of %d bytes exceeds the quota", size)
	}
	_, err := f.store.PutBytes(make([]byte, size))
	envtest.Must(f.t, err)
	f.Uploaded(from.ID(), b.Ref)
	return b
}

func (f *fixture) seal(v any, purpose string) []byte {
	sealed, err := f.env.Seal(v, purpose, f.env.Key.PublicKey())
	envtest.Must(f.t, err)
	return sealed
}

// request returns a job whose data is retained for two days, and which has another gateway.
func (f *fixture) request(tenant identity.Key, inputs ...record.Blob) wire.JobRequest {
	var body record.Body
	for _, b := range inputs {
		body.Inputs = append(body.Inputs, record.Input{Blob: b})
	}
	sealed := f.seal(body, wire.SealBody)
	terms := record.Job{
		Body: blob.Sum(sealed), Shards: 2, Tier: record.Bronze, Expires: f.env.Now(), Retention: 2 * env.Day,
		Delegate: f.env.ID, Standbys: []record.NodeID{otherGateway()}, Audit: record.AuditAny,
	}
	return wire.JobRequest{Job: envtest.Sign(f.t, tenant, terms), Body: sealed}
}

func otherGateway() record.NodeID { return record.NodeID{'g'} }

// submit makes the calls that the supervisor makes for a new job.
func (f *fixture) submit(tenant identity.Key, inputs ...record.Blob) Job {
	f.t.Helper()
	q := f.request(tenant, inputs...)
	body, err := f.OpenBody(q)
	envtest.Must(f.t, err)
	envtest.Must(f.t, f.Admit(tenant.ID(), body.Blobs()))
	envtest.Must(f.t, f.StoreInputs(q, body))
	f.Apply(follower.Entry{Job: &q.Job})
	f.GrantInputs(q.Job, body)
	return q.Job
}

func (f *fixture) lease(j Job, shard uint32) record.Signed[record.Lease] {
	bid := envtest.Sign(f.t, f.provider.Key, record.Bid{Job: j.Ref()})
	return envtest.Sign(f.t, f.env.Key, record.Lease{Bid: bid, Job: j.Ref(), Shard: shard})
}

// finish stores the provider's manifest of one output, and returns the manifest's hash.
func (f *fixture) finish(j Job, output record.Blob) (record.Ref, error) {
	sealed := f.seal(record.Manifest{Stdout: output}, wire.SealManifest)
	r := record.Receipt{Outputs: blob.Sum(sealed), End: record.Exited}
	_, err := f.StoreOutputs(f.t.Context(), j, receipt.Run{Lease: f.lease(j, 0), Terms: j.Value}, r, sealed)
	return r.Outputs, err
}

func (f *fixture) stores(b record.Blob) bool { return f.Has([]record.Blob{b}) }

func (f *fixture) wantCharged(who identity.Key, want int64) {
	f.t.Helper()
	if got := f.access.bytesWith(who.ID()); got != want {
		f.t.Errorf("%d bytes count against the quota, want %d", got, want)
	}
}
