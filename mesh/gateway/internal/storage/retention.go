package storage

import (
	"errors"
	"maps"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/receipt"
)

// minRetention makes outputs last until their next renewal, however short the job's retention is. It is in ms.
const minRetention = 10 * 60_000

// OutputsUntil returns the time until which a job's outputs are retained if the job ends at the given time.
func OutputsUntil(t record.Job, end record.Millis) record.Millis {
	return (end + max(t.Retention, minRetention)).WholeHour()
}

// A Renewal extends the retention of what a job's ended tasks have left.
type Renewal struct {
	Until record.Millis
	// Manifests must come from receipts that a gateway has verified, because the tenant may read what they list.
	Manifests []record.Ref
	// Failed holds the shards whose tasks have failed. Their last snapshots are retained like outputs.
	Failed map[uint32]bool
}

// Renew extends the pins, grants and quota charges of the outputs that are stored here, unless the job has been erased.
func (s *Service) Renew(j Job, r Renewal) error {
	release, ok := s.Hold(j.Ref())
	if !ok {
		return nil
	}
	defer release()
	if len(r.Failed) > 0 {
		snapshots := s.LoadSnapshots(j.Ref(), j.Value.Shards)
		maps.DeleteFunc(snapshots, func(shard uint32, _ Snapshot) bool { return !r.Failed[shard] })
		s.keepSnapshotsUntil(j, r.Until, snapshots)
	}
	var refs []record.Ref
	for _, ref := range r.Manifests {
		m, err := s.readManifest(ref)
		if err != nil || !s.Has(receipt.Outputs(m)) {
			continue // The outputs are lost, or have yet to be copied.
		}
		s.grantToTenant(j, r.Until, ref, receipt.Outputs(m))
		refs = append(append(refs, ref), refsOf(receipt.Outputs(m))...)
	}
	return errors.Join(s.postponeErasure(j, r.Until), s.blobs.PinAll(r.Until, refs...))
}
