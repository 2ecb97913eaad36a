package storage

import (
	"idlemesh/ledger/record"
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
	store, err := s.eraser()
	if err == nil {
		_, err = store.Erase(s.releaseUploads(lease.Value.Bid.By(), []record.Ref{m.Trace.Events.Ref})...)
	}
	return err
}

// SavedWork returns the last receipt that KeepSavedWork has stored for a lease.
func (s *Service) SavedWork(lease record.Signed[record.Lease]) (w wire.SavedWork, ok bool) {
	err := s.env.ReadSealed(lease.Value.Job.String(), lease.Ref(), &w)
	return w, err == nil
}
