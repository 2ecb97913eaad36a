package storage

import (
	"errors"
	"os"
	"path/filepath"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
)

// keptFile is the file in a job's directory of snapshot records that keeps them after the job has ended.
const keptFile = "kept"

// A keptRecord is the content of a keptFile.
type keptRecord struct {
	Tenant record.NodeID `cbor:"1,keyasint"`
	Until  record.Millis `cbor:"2,keyasint"`
	Shards uint32        `cbor:"3,keyasint"`
}

// KeepSnapshots retains the last snapshots of tasks that have not succeeded, by shard, as if they were outputs: for the
// job's retention, and at the expense of the tenant's quota. A failure is only logged, so that the job can end.
func (s *Service) KeepSnapshots(j Job, snapshots map[uint32]Snapshot) {
	s.keepSnapshotsUntil(j, OutputsUntil(j.Value, s.env.Now()), snapshots)
}

// keepSnapshotsUntil protects a job's snapshots from eviction until the given time, counts them as the tenant's
// storage, and writes a record of them to disk. It only logs a failure.
func (s *Service) keepSnapshotsUntil(j Job, until record.Millis, snapshots map[uint32]Snapshot) {
	if len(snapshots) == 0 {
		return
	}
	s.noteRetained(j.Ref(), until)
	k := keptRecord{j.By(), until, j.Value.Shards}
	var errs []error
	for _, snap := range snapshots {
		s.chargeSnapshot(j.Ref(), k, snap)
		errs = append(errs, s.blobs.PinAll(k.Until, snap.Blob.Ref))
		if j.Value.IsDurable() {
			errs = append(errs, s.saveFinalState(j, snap))
		}
	}
	b, err := record.Encode(k)
	if err == nil && s.env.Dir != "" {
		err = env.WriteFile(s.keptPath(j.Ref()), b)
	}
	if err := errors.Join(append(errs, err)...); err != nil {
		s.env.Log.Warn("cannot keep the last snapshot", "job", j.Ref().JobID(), "err", err)
	}
}

func (s *Service) chargeSnapshot(job record.Ref, k keptRecord, snap Snapshot) {
	s.claims.add(job, k.Until, snap.Blob.Ref)
	s.access.count(k.Tenant, k.Until, snap.Blob)
}

func (s *Service) keptPath(job record.Ref) string {
	return filepath.Join(s.env.Path(job.String()), keptFile)
}

// readKept returns a job's keptRecord, and whether it is still in force.
func (s *Service) readKept(job record.Ref) (k keptRecord, ok bool) {
	b, err := os.ReadFile(s.keptPath(job))
	ok = err == nil && record.Decode(b, &k) == nil && k.Until >= s.env.Now() && !s.IsErased(job)
	return k, ok
}

func (s *Service) keepsSnapshots(job record.Ref) bool {
	_, ok := s.readKept(job)
	return ok || s.unfetched.hasState(job)
}

// loadKeptSnapshots restores the claims and charges of kept snapshots, which the ledger does not mention.
func (s *Service) loadKeptSnapshots() {
	if s.env.Dir == "" {
		return
	}
	dirs, _ := os.ReadDir(s.env.Dir) // The directory does not exist before the first write.
	for _, d := range dirs {
		job, err := record.ParseRef(d.Name())
		if err != nil {
			continue
		}
		if k, ok := s.readKept(job); ok {
			for _, snap := range s.LoadSnapshots(job, k.Shards) {
				s.chargeSnapshot(job, k, snap)
			}
		}
	}
}

// DiscardSnapshot removes the record of a snapshot that the given lease has produced, if there is one.
func (s *Service) DiscardSnapshot(j Job, lease record.Ref) {
	for shard, snap := range s.LoadSnapshots(j.Ref(), j.Value.Shards) {
		if snap.Lease != lease {
			continue
		}
		if err := os.Remove(s.snapshotPath(j.Ref(), shard)); err != nil {
			s.env.Log.Warn("cannot remove a rejected snapshot", "job", j.Ref().JobID(), "err", err)
		}
	}
}
