package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// maxSnapshotFile limits the size of a snapshotFile, in bytes. The provider's upload quota limits that of a snapshot.
const maxSnapshotFile = 64 << 10

// A Snapshot is the saved state of an unfinished task.
type Snapshot struct {
	record.Snapshot `cbor:"1,keyasint"`
	Lease           record.Ref  `cbor:"2,keyasint"` // lease whose run produced the snapshot
	LeaseWork       record.Work `cbor:"3,keyasint"` // work in the snapshot that was done under that lease
}

// A snapshotFile is the record of a task's snapshot in the file DIR/JOB/SHARD. The snapshot's data is a separate blob.
type snapshotFile struct {
	Lease     record.Ref  `cbor:"1,keyasint"`
	LeaseWork record.Work `cbor:"2,keyasint"`
	Sealed    []byte      `cbor:"3,keyasint"` // the record.Snapshot, as the provider sent it
}

// OpenSnapshot validates a snapshot that a provider has uploaded, and makes it part of the job's data. The data is not
// protected from eviction, because losing it only means that the task restarts from the beginning.
func (s *Service) OpenSnapshot(j Job, provider record.NodeID, sealed []byte) (record.Snapshot, error) {
	snap, err := s.unsealSnapshot(sealed)
	if err != nil {
		return snap, err
	}
	if s.isForeign(j, provider, snap.Blob.Ref) {
		return snap, fmt.Errorf("the snapshot's blob of %d bytes belongs to another job", snap.Blob.Size)
	}
	s.claims.add(j.Ref(), RetainUntil(j.Value), snap.Blob.Ref)
	return snap, nil
}

func (s *Service) unsealSnapshot(sealed []byte) (snap record.Snapshot, _ error) {
	if err := s.env.Unseal(sealed, wire.SealSnapshot, &snap); err != nil {
		return snap, err
	}
	b := snap.Blob
	if n, here := s.blobs.Size(b.Ref); !here || uint64(n) != b.Size || len(b.Key) != 32 {
		return snap, fmt.Errorf("the snapshot's blob of %d bytes was not uploaded", b.Size)
	}
	return snap, nil
}

// SaveSnapshot persists the record of a lease's latest snapshot, so that it survives a restart of the gateway.
func (s *Service) SaveSnapshot(lease record.Signed[record.Lease], sealed []byte, leaseWork record.Work) error {
	l := lease.Value
	return s.writeSnapshot(l.Job, l.Shard, snapshotFile{Lease: lease.Ref(), LeaseWork: leaseWork, Sealed: sealed})
}

func (s *Service) writeSnapshot(job record.Ref, shard uint32, f snapshotFile) error {
	if s.env.Dir == "" {
		return nil
	}
	b, err := record.Encode(f)
	if err != nil {
		return err
	}
	return env.WriteFile(s.snapshotPath(job, shard), b)
}

// ReleaseSnapshot is called when a task no longer needs a snapshot. It stops charging the snapshot to its provider's
// quota, and has it deleted unless the caller or another job may still need it. A pending check is not affected,
// because it has its own hold on the snapshot from which its lease resumed.
func (s *Service) ReleaseSnapshot(j Job, provider record.NodeID, snapshot record.Blob, mayBeNeeded bool) {
	s.access.uncount(provider, snapshot)
	switch {
	case mayBeNeeded || s.claims.isShared(snapshot.Ref): // A provider may have named another task's blob as its own.
	case j.Value.HasParts() && !j.Value.HasEvidence(): // The parts of such a job lie between its snapshots.
		s.blobs.MarkStale(snapshot.Ref)
	case s.access.mayRead(j.By(), snapshot.Ref, s.env.Now()): // The tenant may be about to download it.
		s.blobs.MarkStale(snapshot.Ref)
	default:
		s.blobs.Retire(snapshot.Ref)
	}
}

// DropSnapshot releases the last snapshot of a task that has succeeded, and removes its record.
func (s *Service) DropSnapshot(j Job, lease record.Lease, snapshot record.Blob, mayBeNeeded bool) {
	s.ReleaseSnapshot(j, lease.Bid.By(), snapshot, mayBeNeeded)
	if s.env.Dir != "" {
		_ = os.Remove(s.snapshotPath(j.Ref(), lease.Shard)) // The job's end removes a record that is left.
	}
}

func (s *Service) snapshotPath(job record.Ref, shard uint32) string {
	return filepath.Join(s.env.Path(job.String()), strconv.FormatUint(uint64(shard), 10))
}

// LoadSnapshots returns the snapshots that SaveSnapshot has recorded for a job, by shard.
func (s *Service) LoadSnapshots(job record.Ref, shards uint32) map[uint32]Snapshot {
	if s.env.Dir == "" {
		return nil
	}
	dir := s.env.Path(job.String())
	files, _ := os.ReadDir(dir) // The directory does not exist before the first snapshot.
	found := map[uint32]Snapshot{}
	for _, f := range files {
		shard, err := strconv.ParseUint(f.Name(), 10, 32)
		if err != nil || shard >= uint64(shards) {
			continue // The file may be left over from an interrupted write.
		}
		snap, err := s.readSnapshot(filepath.Join(dir, f.Name()))
		if err != nil {
			s.env.Log.Warn("cannot load snapshot; the task will restart from the beginning if its node is lost",
				"job", job.JobID(), "shard", shard, "err", err)
			continue
		}
		found[uint32(shard)] = snap
	}
	return found
}

func (s *Service) readSnapshot(name string) (Snapshot, error) {
	info, err := os.Stat(name)
	if err != nil {
		return Snapshot{}, err
	}
	if info.Size() > maxSnapshotFile {
		return Snapshot{}, fmt.Errorf("%s has %d bytes, the limit is %d", name, info.Size(), maxSnapshotFile)
	}
	b, err := os.ReadFile(name)
	if err != nil {
		return Snapshot{}, err
	}
	var f snapshotFile
	if err := record.Decode(b, &f); err != nil {
		return Snapshot{}, err
	}
	snap, err := s.unsealSnapshot(f.Sealed)
	return Snapshot{snap, f.Lease, f.LeaseWork}, err
}

// dropSnapshots removes the snapshot records of jobs that have ended, unless they are kept for the tenant.
func (s *Service) dropSnapshots() {
	if s.env.Dir == "" {
		return
	}
	dirs, _ := os.ReadDir(s.env.Dir) // The directory does not exist before the first write.
	for _, d := range dirs {
		if job, err := record.ParseRef(d.Name()); err == nil && !s.jobs.IsOpen(job) && !s.keepsSnapshots(job) {
			if err := os.RemoveAll(s.env.Path(d.Name())); err != nil {
				s.env.Log.Warn("cannot remove the snapshots of an ended job", "job", job.JobID(), "err", err)
			}
		}
	}
}
