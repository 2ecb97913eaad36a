package storage

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// KeepSavedWork stores the receipt that has come with a lease's snapshot, beside the job's snapshot records. The trace
// of the receipt that it replaces leaves the provider's quota.
func (s *Service) KeepSavedWork(lease record.Signed[record.Lease], w wire.SavedWork) error {
	var m record.Manifest
	if was, ok := s.SavedWork(lease); ok && s.env.Unseal(was.Manifest, wire.SealManifest, &m) == nil && m.Trace != nil {
		s.access.uncount(lease.Value.Bid.By(), m.Trace.Events)
	}
	return s.env.SaveSealed(lease.Value.Job.String(), lease.Ref(), w)
}

// SavedWork returns the last receipt that KeepSavedWork has stored for a lease.
func (s *Service) SavedWork(lease record.Signed[record.Lease]) (w wire.SavedWork, ok bool) {
	err := s.env.ReadSealed(lease.Value.Job.String(), lease.Ref(), &w)
	return w, err == nil
}
