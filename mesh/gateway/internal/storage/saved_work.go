package storage

import (
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/work"
	"idlemesh/mesh/wire"
)

// KeepSavedWork stores the receipt that has come with a lease's snapshot, beside the job's snapshot records. The trace
// of the receipt that it replaces is deleted, so that it leaves the provider's quota.
func (s *Service) KeepSavedWork(lease record.Signed[record.Lease], w wire.SavedWork) error {
	was, replaces := s.SavedWork(lease)
	if err := s.env.SaveSealed(lease.Value.Job.String(), lease.Ref(), w); err != nil || !replaces {
		return err
	}
	var m record.Manifest
	err := s.env.Unseal(was.Manifest, wire.SealManifest, &m)
	if err != nil || m.Trace == nil || m.Trace.Events.Size == 0 {
		return err
	}
	if lease.Value.Bid.By() == s.env.ID { // This node's own trace was not uploaded, so no quota counts it.
		s.blobs.Retire(m.Trace.Events.Ref)
		return nil
	}
	_, err = s.blobs.Erase(s.releaseUploads(lease.Value.Bid.By(), []record.Ref{m.Trace.Events.Ref})...)
	return err
}

// SavedWork returns the last receipt that KeepSavedWork has stored for a lease.
func (s *Service) SavedWork(lease record.Signed[record.Lease]) (w wire.SavedWork, ok bool) {
	err := s.env.ReadSealed(lease.Value.Job.String(), lease.Ref(), &w)
	return w, err == nil
}

// manifestWait is how long a lost task waits for a disk that refuses the manifest of its saved work.
const manifestWait = 5 * time.Minute

// StoreManifest stores the manifest of saved work, and retries for up to manifestWait. It must succeed before the work
// is settled, because the provider keeps no copy of that manifest, and could never deliver it for a check.
func (s *Service) StoreManifest(ctx context.Context, j Job, w wire.SavedWork) error {
	ctx, cancel := context.WithTimeout(ctx, manifestWait)
	defer cancel()
	return work.Retry(ctx, func(error) bool { return true }, func() error {
		_, err := s.blobs.PutAll(OutputsUntil(j.Value, s.env.Now()), w.Manifest)
		return err
	})
}
