package verifier

import (
	"maps"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/storage"
)

// dossiersDir holds a sealed file for each dossier, which is named after its lease.
const dossiersDir = "dossiers"

// A dossier names the blobs that a lease's check needs and that its receipt does not lead to.
type dossier struct {
	Job    record.Ref             `cbor:"1,keyasint"`
	Origin storage.Snapshot       `cbor:"2,keyasint"` // the snapshot that the lease resumed
	States map[uint64]record.Blob `cbor:"3,keyasint"` // the delivered snapshots, by step
}

// A dossierTable keeps dossiers across restarts, and their blobs from being evicted. It is safe for concurrent use.
type dossierTable struct {
	env   *env.Env
	blobs *blob.Store

	mu      sync.Mutex
	all     map[record.Ref]dossier
	release map[record.Ref]func()
}

func openDossiers(e *env.Env, blobs *blob.Store) *dossierTable {
	t := &dossierTable{env: e, blobs: blobs, all: map[record.Ref]dossier{}, release: map[record.Ref]func(){}}
	for lease, d := range env.LoadSealed[dossier](e, dossiersDir) {
		t.setLocked(lease, d)
	}
	return t
}

// get returns a lease's dossier, which is zero if it has none. The caller must not change its map.
func (t *dossierTable) get(lease record.Ref) dossier {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.all[lease]
}

// update changes a lease's dossier. After an error, the change lasts only until a restart.
func (t *dossierTable) update(job, lease record.Ref, change func(*dossier)) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := dossier{Job: job, Origin: t.all[lease].Origin, States: map[uint64]record.Blob{}}
	maps.Copy(d.States, t.all[lease].States)
	change(&d)
	t.setLocked(lease, d)
	return t.env.SaveSealed(dossiersDir, lease, d)
}

func (t *dossierTable) setLocked(lease record.Ref, d dossier) {
	if release := t.release[lease]; release != nil {
		defer release()
	}
	refs := []record.Ref{d.Origin.Blob.Ref}
	for _, b := range d.States {
		refs = append(refs, b.Ref)
	}
	t.all[lease], t.release[lease] = d, t.blobs.Hold(refs...)
}

// sweep removes the dossiers that are no longer needed. It calls its argument without holding the lock.
func (t *dossierTable) sweep(isNeeded func(job, lease record.Ref) bool) {
	t.mu.Lock()
	all := maps.Clone(t.all)
	t.mu.Unlock()
	for lease, d := range all {
		if isNeeded(d.Job, lease) || t.env.RemoveSealed(dossiersDir, lease) != nil {
			continue
		}
		t.mu.Lock()
		t.release[lease]()
		delete(t.release, lease)
		delete(t.all, lease)
		t.mu.Unlock()
		for _, b := range d.States {
			t.blobs.Retire(b.Ref)
		}
	}
}

// Resumes records the snapshot from which a lease is about to run. A check needs it to tell whose fault a wrong result
// is.
func (v *Service) Resumes(job record.Signed[record.Job], lease record.Ref, origin storage.Snapshot) {
	if v.runner == nil || job.Value.Check == record.Unchecked {
		return
	}
	if err := v.dossiers.update(job.Ref(), lease, func(d *dossier) { d.Origin = origin }); err != nil {
		v.env.Log.Warn("cannot record the snapshot from which a task resumes", "job", job.Ref().JobID(), "err", err)
	}
}

// needsDossier reports whether a check may still use a lease's dossier. In a pool, the check of any rank may have to
// replay a lost lease, so the dossiers stay for as long as the job's data.
func (v *Service) needsDossier(job, lease record.Ref) bool {
	if v.jobs.IsRunning(job, lease) {
		return true
	}
	v.mu.Lock()
	isPending, isPool := v.queue.pending[caseKey{kindCheck, lease}] != nil, v.pools[job] != nil
	v.mu.Unlock()
	return isPending || isPool && v.NeedsData(job)
}
