package storage

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/envtest"
)

// fakeJobs stands in for the supervisor. A method that a test does not expect panics.
type fakeJobs struct {
	Jobs
	limits  map[record.NodeID][]uint64
	restore func(job record.Ref)
}

func (j *fakeJobs) OutputLimits(provider record.NodeID) []uint64 { return j.limits[provider] }

func (j *fakeJobs) RestoreData(_ context.Context, job record.Ref) error {
	j.restore(job)
	return nil
}

// newService returns the running service of a mesh's only gateway, with a quota of 1,000 bytes.
func newService(t *testing.T) (*Service, *fakeJobs) {
	t.Helper()
	e, jobs := envtest.New(t, envtest.Config{}).Env, &fakeJobs{}
	store, err := blob.Open("", nil, blob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	s := New(e, Config{Blobs: store, Quota: func() int64 { return 1000 }, Jobs: jobs})
	e.Work.Go(s.Run)
	return s, jobs
}

// A read grant covers one peer and one blob. It expires, and so does a permission to upload.
func TestGrantsExpire(t *testing.T) {
	s, _ := newService(t)
	ref, id, now := record.Ref{5}, record.NodeID{6}, s.env.Now()
	s.Grant(id, now+env.Day, record.Blob{Ref: ref})
	s.Grant(id, now, record.Blob{Ref: ref}) // An earlier expiry does not shorten the grant.
	s.AllowOutputs(id, record.Job{})
	if !s.MayRead(id, ref) || s.MayRead(record.NodeID{7}, ref) || s.MayRead(id, record.Ref{}) {
		t.Error("the grant does not cover exactly its peer and blob")
	}
	if !s.MayWrite(id) {
		t.Error("a provider with a lease cannot upload")
	}
	s.Expire(now + 2*env.Day)
	if s.MayRead(id, ref) || s.access.readers.Len()+len(s.access.writers)+len(s.access.sellers) != 0 {
		t.Error("a permission did not expire")
	}
}

// A provider may exceed its own storage quota to upload the outputs of its tasks. After settlement, those outputs
// count against the tenant's quota.
func TestOutputsMoveToTenantQuota(t *testing.T) {
	s, jobs := newService(t)
	job, err := record.Sign(envtest.NewKey(t), record.Job{})
	if err != nil {
		t.Fatal(err)
	}
	provider, tenant := record.NodeID{1}, job.By()
	jobs.limits = map[record.NodeID][]uint64{provider: {5000}}
	out := record.Blob{Ref: record.Ref{2}, Size: outputOverhead + copiesPerLease*5000 + 500}
	if !s.MayStore(provider, out.Ref, int64(out.Size)) || s.MayStore(provider, record.Ref{3}, 501) {
		t.Error("the provider's extra allowance does not match its lease's output limit")
	}
	s.grantOutputs(pendingFetch{job: job, from: provider, until: s.env.Now() + env.Day}, record.Manifest{Stdout: out})
	if a, b := s.access.bytesWith(provider), s.access.bytesWith(tenant); a != 0 || b != int64(out.Size) {
		t.Errorf("the provider has %d bytes, the tenant %d", a, b)
	}
	if s.MayStore(tenant, record.Ref{4}, 1) {
		t.Error("a tenant whose outputs fill its quota can still upload")
	}
}

// A blob that a job declares as empty is not pinned.
func TestEmptyBlobsAreNotPinned(t *testing.T) {
	empty, module := record.Blob{Ref: record.Ref{1}}, record.Blob{Ref: record.Ref{2}, Size: 6}
	if refs := refsOf([]record.Blob{empty, module}); len(refs) != 1 || refs[0] != module.Ref {
		t.Errorf("pins %v", refs)
	}
}

func TestCopyIsDeferredWhileTheQueueIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, jobs := newService(t)
		job, other := record.Ref{1}, record.Ref{2}
		var copies atomic.Int32
		jobs.restore = func(job record.Ref) {
			s.copyLater(job, job, s.env.Now()+env.Day, func(context.Context) error {
				copies.Add(1)
				return nil
			})
		}
		s.copies.mu.Lock()
		s.copies.limit, s.copies.pending[other] = 1, other
		s.copies.mu.Unlock()
		jobs.restore(job)
		time.Sleep(time.Minute)
		if copies.Load() != 0 || !slices.Contains(s.Copying(), job) {
			t.Fatalf("%d copies ran, and a checkpoint would list %v", copies.Load(), s.Copying())
		}
		s.copies.remove(other)
		time.Sleep(time.Minute)
		if copies.Load() != 1 || len(s.Copying()) != 0 {
			t.Errorf("%d copies ran; jobs left in the queue: %v", copies.Load(), s.Copying())
		}
	})
}

func TestUploadLogSurvivesRestartAndExpires(t *testing.T) {
	dir, who := t.TempDir(), record.NodeID{1}
	if err := openUploadLog(dir).add(who, 1, []record.Ref{{2}, {3}}); err != nil {
		t.Fatal(err)
	}
	l := openUploadLog(dir)
	if !l.has(who, record.Ref{3}) || l.has(who, record.Ref{4}) || l.has(record.NodeID{2}, record.Ref{3}) {
		t.Error("the log does not hold exactly the peer's uploads")
	}
	l.expire(2 * env.Day)
	if l.has(who, record.Ref{3}) || openUploadLog(dir).has(who, record.Ref{3}) {
		t.Error("an upload did not expire")
	}
}
