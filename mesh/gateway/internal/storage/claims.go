package storage

import (
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/internal/diskmap"
)

// A claimTable counts references to blobs, by the jobs that retain them. Erasing a job deletes only the blobs that no
// other job claims. Without that rule, a tenant could delete another's data by naming its hash as an input.
type claimTable struct {
	mu    sync.Mutex
	jobs  *diskmap.Map[record.Ref, claim]
	links *diskmap.Map[claimedBlob, record.Ref] // A job's blobs form a linked list. This map gives the next one.
	count *diskmap.Map[record.Ref, int32]       // number of jobs that claim each blob
	users map[record.Ref]int                    // audits and copies in progress, by job
}

type claim struct {
	until  record.Millis
	first  record.Ref // head of the list of blobs
	blobs  uint32     // length of that list
	erased bool       // No audit or copy may start.
}

type claimedBlob struct{ job, blob record.Ref }

func newClaimTable(e *env.Env) *claimTable {
	return &claimTable{
		jobs:  diskmap.New[record.Ref, claim](e.Path("claims.index")),
		links: diskmap.New[claimedBlob, record.Ref](e.Path("claimed.index")),
		count: diskmap.New[record.Ref, int32](e.Path("references.index")), users: map[record.Ref]int{},
	}
}

func (t *claimTable) blobsLocked(job record.Ref) (c claim, refs []record.Ref) {
	c, _ = t.jobs.Get(job)
	for ref := c.first; len(refs) < int(c.blobs); ref, _ = t.links.Get(claimedBlob{job, ref}) {
		refs = append(refs, ref)
	}
	return c, refs
}

// add records that a job retains the blobs until the given time.
func (t *claimTable) add(job record.Ref, until record.Millis, refs ...record.Ref) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, _ := t.jobs.Get(job)
	c.until = max(c.until, until)
	for _, ref := range refs {
		if _, known := t.links.Get(claimedBlob{job, ref}); !known && !c.erased {
			t.links.Set(claimedBlob{job, ref}, c.first)
			c.first, c.blobs = ref, c.blobs+1
			t.count.Update(ref, func(n int32, _ bool) (int32, bool) { return n + 1, true })
		}
	}
	t.jobs.Set(job, c)
}

// use keeps a job from being erased until done is called. It returns false if the job has been erased already.
func (t *claimTable) use(job record.Ref) (done func(), ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isErased(job) {
		return nil, false
	}
	t.users[job]++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.users[job]--; t.users[job] == 0 {
			delete(t.users, job)
		}
	}, true
}

// seal marks a job as erased. It returns the blobs that only this job claims and the number of its other blobs, or
// false while the job's data is in use. The claims remain until release, so that a failed erasure can be repeated.
func (t *claimTable) seal(job record.Ref, until record.Millis) (own []record.Ref, shared uint32, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.users[job] > 0 {
		return nil, 0, false
	}
	c, refs := t.blobsLocked(job)
	c.until, c.erased = max(c.until, until), true
	t.jobs.Set(job, c)
	for _, ref := range refs {
		if n, _ := t.count.Get(ref); n == 1 {
			own = append(own, ref)
		}
	}
	return own, uint32(len(refs) - len(own)), true
}

// onlyOf returns those of a job's blobs that only the given jobs claim.
func (t *claimTable) onlyOf(job record.Ref, jobs []record.Ref) []record.Ref {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, refs := t.blobsLocked(job)
	return slices.DeleteFunc(refs, func(ref record.Ref) bool {
		others, _ := t.count.Get(ref)
		for _, j := range jobs {
			if _, claims := t.links.Get(claimedBlob{j, ref}); claims {
				others--
			}
		}
		return others > 0
	})
}

func (t *claimTable) release(job record.Ref) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.releaseLocked(job)
}

func (t *claimTable) releaseLocked(job record.Ref) {
	c, refs := t.blobsLocked(job)
	for _, ref := range refs {
		t.links.Delete(claimedBlob{job, ref})
		t.count.Update(ref, func(n int32, _ bool) (int32, bool) { return n - 1, n > 1 })
	}
	t.jobs.Set(job, claim{until: c.until, erased: c.erased})
}

// isClaimed reports whether a job may claim a blob. That holds for every blob once the index is unreadable.
func (t *claimTable) isClaimed(ref record.Ref) bool {
	_, claimed := t.count.Get(ref)
	return claimed || t.count.Err() != nil
}

// isShared reports whether several jobs may claim a blob.
func (t *claimTable) isShared(ref record.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	jobs, _ := t.count.Get(ref)
	return jobs > 1 || t.count.Err() != nil
}

// has reports whether a job claims a blob.
func (t *claimTable) has(job, ref record.Ref) bool {
	_, ok := t.links.Get(claimedBlob{job, ref})
	return ok
}

// onlyOthersClaim reports whether a blob is claimed, but not by the given job.
func (t *claimTable) onlyOthersClaim(job, ref record.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, own := t.links.Get(claimedBlob{job, ref})
	return !own && t.isClaimed(ref)
}

func (t *claimTable) isErased(job record.Ref) bool {
	c, _ := t.jobs.Get(job)
	return c.erased
}

func (t *claimTable) expire(now record.Millis) {
	for job, c := range t.jobs.All() {
		if c.until >= now {
			continue
		}
		t.mu.Lock()
		if c, _ = t.jobs.Get(job); c.until < now && t.users[job] == 0 {
			t.releaseLocked(job)
			t.jobs.Delete(job)
		}
		t.mu.Unlock()
	}
}

// Hold keeps a job's data from being erased until release is called. It returns false if the data is already erased.
func (s *Service) Hold(job record.Ref) (release func(), ok bool) { return s.claims.use(job) }

// Retain pins a blob until the given time, and makes it part of the data that is erased with a job.
func (s *Service) Retain(job record.Ref, until record.Millis, ref record.Ref) error {
	s.claims.add(job, until, ref)
	return s.blobs.PinAll(until, ref)
}
