package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// With the default retention, a job's results stay for as long as its tenant lacks one of its output files. The same
// holds for the state of a service that has slept until its expiry. The blob store keeps those blobs, and their grants
// and charges are renewed each hour.

const (
	unfetchedDir = "unfetched"
	// unfetchedRenewal is the time between two renewals, each of which lasts twice as long. It is in ms.
	unfetchedRenewal = record.Millis(time.Hour / time.Millisecond)
	// maxNamedJobs is the number of jobs that a refusal suggests to fetch.
	maxNamedJobs = 3
)

// An unfetchedRecord is stored for each job with output files. It outlasts their download by the job's retention,
// because a restart may replay the job's end.
type unfetchedRecord struct {
	Job       Job           `cbor:"1,keyasint"`
	Manifests []record.Ref  `cbor:"2,keyasint,omitempty"` // of the tasks' results
	Fetched   []record.Ref  `cbor:"3,keyasint,omitempty"`
	State     []record.Blob `cbor:"4,keyasint,omitempty"` // a snapshot, and what is needed to compute its outputs
	// Until is when the retention ends. It is zero while the job is open.
	Until record.Millis `cbor:"5,keyasint,omitempty"`
}

// An unfetchedTable sums up the jobs whose results are being kept.
type unfetchedTable struct {
	files   sync.Mutex // guards the records and renewAt; taken before mu
	renewAt record.Millis

	mu    sync.Mutex
	byJob map[record.Ref]unfetchedJob
}

type unfetchedJob struct {
	job      record.Ref
	tenant   record.NodeID
	bytes    uint64
	blobs    int
	hasState bool
}

func (t *unfetchedTable) get(job record.Ref) unfetchedJob {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byJob[job]
}

func (t *unfetchedTable) hasState(job record.Ref) bool { return t.get(job).hasState }

// set replaces a job's summary. One without blobs is removed.
func (t *unfetchedTable) set(x unfetchedJob) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byJob == nil {
		t.byJob = map[record.Ref]unfetchedJob{}
	}
	t.byJob[x.job] = x
	if x.blobs == 0 {
		delete(t.byJob, x.job)
	}
}

// largest names a tenant's largest jobs whose results are being kept, or returns "".
func (t *unfetchedTable) largest(tenant record.NodeID) string {
	t.mu.Lock()
	jobs := slices.Collect(maps.Values(t.byJob))
	t.mu.Unlock()
	jobs = slices.DeleteFunc(jobs, func(x unfetchedJob) bool { return x.tenant != tenant })
	slices.SortFunc(jobs, func(x, y unfetchedJob) int {
		return cmp.Or(cmp.Compare(y.bytes, x.bytes), slices.Compare(x.job[:], y.job[:]))
	})
	var names []string
	for _, x := range jobs[:min(len(jobs), maxNamedJobs)] {
		names = append(names, fmt.Sprintf("%s (%s)", x.job.JobID(), humanize.Size(x.bytes)))
	}
	return strings.Join(names, ", ")
}

// nameUnfetched adds the jobs that a tenant could fetch or delete to a refusal for lack of space.
func (s *Service) nameUnfetched(tenant record.NodeID, err error) error {
	refusal, ok := errors.AsType[*wire.Error](err)
	if !ok || refusal.Code != wire.Funds {
		return err
	}
	if jobs := s.unfetched.largest(tenant); jobs != "" {
		refusal.Next += "; nobody has downloaded the outputs of " + jobs +
			", so save them first with meshctl job result JOB --output-dir DIR"
	}
	return err
}

// KeepResults keeps the results that some manifests list until the tenant has downloaded their files. The time is that
// of the job's end, or zero while it is open. A failure is only logged, because the retention still holds.
func (s *Service) KeepResults(j Job, manifests []record.Ref, ended record.Millis) {
	mayHaveFiles := func(ref record.Ref) bool {
		m, err := s.readManifest(ref)
		return err != nil || slices.ContainsFunc(m.Outputs, func(o record.Output) bool { return o.Blob.Size > 0 })
	}
	if !j.Value.KeepsOnlyCopies() || ended != 0 && OutputsUntil(j.Value, ended) < s.env.Now() ||
		!slices.ContainsFunc(manifests, mayHaveFiles) && s.unfetched.get(j.Ref()).blobs == 0 {
		return
	}
	s.logUnkept(j, s.updateUnfetched(j, func(r *unfetchedRecord) {
		r.Manifests = manifests
		if ended != 0 {
			r.Until = OutputsUntil(j.Value, ended)
		}
	}))
}

// KeepFinalState keeps the snapshot of a service that has expired in its sleep, until the job is erased.
func (s *Service) KeepFinalState(j Job, body record.Body, snapshot record.Snapshot) {
	s.logUnkept(j, s.updateUnfetched(j, func(r *unfetchedRecord) { r.State = append(body.Blobs(), snapshot.Blob) }))
}

// MarkFetched records that a job's tenant has downloaded some of its files.
func (s *Service) MarkFetched(j Job, files []record.Ref) error {
	if !j.Value.KeepsOnlyCopies() {
		return nil
	}
	files = slices.DeleteFunc(files, func(ref record.Ref) bool { return !s.claims.has(j.Ref(), ref) })
	if len(files) == 0 {
		return nil
	}
	return s.updateUnfetched(j, func(r *unfetchedRecord) {
		r.Fetched = append(r.Fetched, files...)
		slices.SortFunc(r.Fetched, func(x, y record.Ref) int { return slices.Compare(x[:], y[:]) })
		r.Fetched = slices.Compact(r.Fetched)
	})
}

func (s *Service) logUnkept(j Job, err error) {
	if err != nil {
		s.env.Log.Warn("cannot keep a job's results beyond their retention", "job", j.Ref().JobID(), "err", err)
	}
}

// updateUnfetched changes a job's record, unless the job has been erased.
func (s *Service) updateUnfetched(j Job, change func(*unfetchedRecord)) error {
	release, ok := s.Hold(j.Ref())
	if !ok {
		return nil
	}
	defer release()
	s.unfetched.files.Lock()
	defer s.unfetched.files.Unlock()
	r := unfetchedRecord{Job: j}
	if err := s.env.ReadSealed(unfetchedDir, j.Ref(), &r); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	before, _ := record.Encode(r) // The record has been decoded, or is empty.
	change(&r)
	after, err := record.Encode(r)
	if err != nil || slices.Equal(before, after) {
		return err
	}
	err = s.env.SaveSealed(unfetchedDir, j.Ref(), r)
	s.applyUnfetchedLocked(r)
	return err
}

// applyUnfetchedLocked keeps a job's results if its tenant still lacks some, and otherwise lets them expire. It reports
// whether they are kept.
func (s *Service) applyUnfetchedLocked(r unfetchedRecord) bool {
	job, until := r.Job.Ref(), s.env.Now()+2*unfetchedRenewal
	lists := map[record.Ref][]record.Blob{r.Job.Value.Body: r.State}
	fetched := map[record.Ref]bool{}
	for _, ref := range r.Fetched {
		fetched[ref] = true
	}
	isWanted := len(r.State) > 0
	for _, ref := range r.Manifests {
		m, err := s.readManifest(ref)
		isMissing := func(o record.Output) bool { return o.Blob.Size > 0 && !fetched[o.Blob.Ref] }
		// A manifest that is not here may yet be copied, but only within the retention.
		isWanted = isWanted || slices.ContainsFunc(m.Outputs, isMissing) ||
			err != nil && (r.Until == 0 || r.Until >= s.env.Now())
		lists[ref] = receipt.Outputs(m)
	}
	summary := unfetchedJob{job: job, tenant: r.Job.By(), hasState: len(r.State) > 0}
	var refs []record.Ref
	for list, blobs := range lists {
		refs = append(append(refs, list), refsOf(blobs)...)
		for _, b := range blobs {
			summary.bytes += b.Size
		}
	}
	was := s.unfetched.get(job)
	if !isWanted {
		if was.blobs > 0 && r.Until != 0 { // A tenant whose download has just ended may need to repeat it.
			s.logUnkept(r.Job, s.blobs.PinAll(until, refs...))
		}
		s.keep(onlyCopies, job)
		s.unfetched.set(summary)
		return false
	}
	for list, blobs := range lists {
		s.grantToTenant(r.Job, until, list, blobs)
	}
	summary.blobs = len(refs)
	s.keep(onlyCopies, job, refs...)
	s.unfetched.set(summary)
	return true
}

// RenewUnfetched renews the grants and charges of the results that are being kept, if that is due, and removes the
// records that no longer matter.
func (s *Service) RenewUnfetched(now record.Millis) {
	t := &s.unfetched
	t.files.Lock()
	isDue := now >= t.renewAt || now < t.renewAt-unfetchedRenewal // The clock may have been set back.
	if isDue {
		t.renewAt = now + unfetchedRenewal
	}
	t.files.Unlock()
	if !isDue {
		return
	}
	for _, job := range s.env.ListSealed(unfetchedDir) {
		if err := s.renewUnfetched(job, now); err != nil {
			s.env.Log.Warn("cannot renew a job's results", "job", job.JobID(), "err", err)
		}
	}
}

func (s *Service) renewUnfetched(job record.Ref, now record.Millis) error {
	release, ok := s.Hold(job)
	if !ok {
		s.forgetUnfetched(job)
		return nil
	}
	defer release()
	s.unfetched.files.Lock()
	defer s.unfetched.files.Unlock()
	var r unfetchedRecord
	if err := s.env.ReadSealed(unfetchedDir, job, &r); err != nil {
		return err
	}
	if s.applyUnfetchedLocked(r) || cmp.Or(r.Until, RetainUntil(r.Job.Value)) >= now {
		return nil
	}
	return s.env.RemoveSealed(unfetchedDir, job)
}

// forgetUnfetched stops keeping the results of a job that has been erased.
func (s *Service) forgetUnfetched(job record.Ref) {
	s.unfetched.files.Lock()
	defer s.unfetched.files.Unlock()
	s.keep(onlyCopies, job)
	s.unfetched.set(unfetchedJob{job: job})
	_ = s.env.RemoveSealed(unfetchedDir, job) // The next renewal tries again.
}
