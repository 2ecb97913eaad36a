package storage

import (
	"maps"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/packed"
)

// A claimTable counts references to blobs, by the jobs that retain them. Erasing a job deletes only the blobs that no
// other job claims. Without that rule, a tenant could delete another's data by naming its hash as an input.
type claimTable struct {
	mu    sync.Mutex
	jobs  map[record.Ref]*claim
	count map[record.Ref]int32 // number of jobs that claim each blob
}

type claim struct {
	until  record.Millis
	blobs  map[record.Ref]struct{}
	users  int  // audits and copies in progress
	erased bool // No audit or copy may start.
}

func newClaimTable() *claimTable {
	return &claimTable{jobs: map[record.Ref]*claim{}, count: map[record.Ref]int32{}}
}

func (t *claimTable) ofLocked(job record.Ref, until record.Millis) *claim {
	c := t.jobs[job]
	if c == nil {
		c = &claim{blobs: map[record.Ref]struct{}{}}
		t.jobs[job] = c
	}
	c.until = max(c.until, until)
	return c
}

// add records that a job retains the blobs until the given time.
func (t *claimTable) add(job record.Ref, until record.Millis, refs ...record.Ref) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.ofLocked(job, until)
	for _, ref := range refs {
		if _, known := c.blobs[ref]; !known && !c.erased {
			c.blobs[ref] = struct{}{}
			t.count[ref]++
		}
	}
}

// use keeps a job from being erased until done is called. It returns false if the job has been erased already.
func (t *claimTable) use(job record.Ref) (done func(), ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.ofLocked(job, 0)
	if c.erased {
		return nil, false
	}
	c.users++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		c.users--
	}, true
}

// seal marks a job as erased. It returns the blobs that only this job claims and the number of its other blobs, or
// false while the job's data is in use. The claims remain until release, so that a failed erasure can be repeated.
func (t *claimTable) seal(job record.Ref, until record.Millis) (own []record.Ref, shared uint32, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.ofLocked(job, until)
	if c.users > 0 {
		return nil, 0, false
	}
	c.erased = true
	for ref := range c.blobs {
		if t.count[ref] == 1 {
			own = append(own, ref)
		}
	}
	return own, uint32(len(c.blobs) - len(own)), true
}

func (t *claimTable) release(job record.Ref) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.releaseLocked(t.ofLocked(job, 0))
}

func (t *claimTable) releaseLocked(c *claim) {
	for ref := range c.blobs {
		if t.count[ref]--; t.count[ref] == 0 {
			delete(t.count, ref)
		}
	}
	clear(c.blobs)
}

func (t *claimTable) isClaimed(ref record.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count[ref] > 0
}

// onlyOthersClaim reports whether a blob is claimed, but not by the given job.
func (t *claimTable) onlyOthersClaim(job, ref record.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := false
	if c := t.jobs[job]; c != nil {
		_, own = c.blobs[ref]
	}
	return t.count[ref] > 0 && !own
}

func (t *claimTable) isErased(job record.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.jobs[job]
	return c != nil && c.erased
}

func (t *claimTable) expire(now record.Millis) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.jobs, func(_ record.Ref, c *claim) bool {
		over := c.until < now && c.users == 0
		if over {
			t.releaseLocked(c)
		}
		return over
	})
}

// pack returns the claims for a checkpoint.
func (t *claimTable) pack() (r packed.Table) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for job, c := range t.jobs {
		r.PutID(job)
		r.PutUint(uint64(c.until))
		r.PutUint(uint64(len(c.blobs)))
		for ref := range c.blobs {
			r.PutID(ref)
		}
	}
	return r
}

// unpack adds the claims of a checkpoint, except those of jobs that have been erased since.
func (t *claimTable) unpack(r packed.Table) {
	var refs []record.Ref
	for len(r) > 0 {
		job, until := r.ID(), record.Millis(r.Uint())
		refs = refs[:0]
		for n := r.Uint(); n > 0 && len(r) > 0; n-- {
			refs = append(refs, r.ID())
		}
		t.add(job, until, refs...)
	}
}

// Hold keeps a job's data from being erased until release is called. It returns false if the data is already erased.
func (s *Service) Hold(job record.Ref) (release func(), ok bool) { return s.claims.use(job) }

// Retain pins a blob until the given time, and makes it part of the data that is erased with a job.
func (s *Service) Retain(job record.Ref, until record.Millis, ref record.Ref) error {
	s.claims.add(job, until, ref)
	return s.blobs.PinAll(until, ref)
}
