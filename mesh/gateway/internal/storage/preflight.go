package storage

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// Preflight returns the bytes of a job's blobs that its tenant has yet to upload, and the error with which Admit would
// refuse them for their size.
func (s *Service) Preflight(tenant record.NodeID, blobs []record.Blob) (upload uint64, _ error) {
	seen := map[record.Ref]bool{}
	for _, b := range blobs {
		if _, here := s.blobs.Size(b.Ref); !seen[b.Ref] && (!here || !s.MayUse(tenant, b.Ref)) {
			upload += b.Size
		}
		seen[b.Ref] = true
	}
	return upload, s.checkFundedQuota(tenant, blobs)
}

// Room returns how many more bytes a tenant may store. If the keepers do not answer, it uses the last known balance.
func (s *Service) Room(tenant record.NodeID) uint64 {
	quota := s.quota()
	limit, _ := s.fundedQuota(quota, tenant, record.Blob{Size: uint64(quota)})
	return uint64(max(limit-s.access.bytesWith(tenant), 0))
}

// abandon takes the caller's uploads that no job claims off its quota, and deletes them. It deletes only what the
// caller has sent in full, so knowing a hash is not enough to delete a blob.
func (s *Service) abandon(ctx context.Context, c wire.Caller, q wire.AbandonRequest) (wire.Ack, error) {
	if err := s.env.AwaitReady(ctx); err != nil {
		return wire.Ack{}, err
	}
	own := slices.DeleteFunc(q.Blobs, func(ref record.Ref) bool {
		_, here := s.blobs.Size(ref)
		return !here || s.claims.isClaimed(ref) || !s.uploads.has(c.ID, ref) || !s.access.isCounted(c.ID, ref)
	})
	if _, err := s.blobs.Erase(own...); err != nil {
		return wire.Ack{}, err
	}
	for _, ref := range own {
		s.access.uncount(c.ID, record.Blob{Ref: ref})
	}
	return wire.Ack{}, nil
}
