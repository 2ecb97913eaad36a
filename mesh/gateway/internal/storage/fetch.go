package storage

import (
	"context"
	"errors"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
)

// copyBlobs downloads the blobs that are not stored locally, each from the first holder that has it.
func (s *Service) copyBlobs(ctx context.Context, holders []record.NodeID, list ...record.Blob) error {
	for _, b := range list {
		if b.Size > 0 {
			if err := s.copyBlob(ctx, holders, b); err != nil {
				return err
			}
		}
	}
	return nil
}

// copyBlob downloads one blob. A size of zero means that the size is unknown.
func (s *Service) copyBlob(ctx context.Context, holders []record.NodeID, b record.Blob) error {
	if _, here := s.blobs.Size(b.Ref); here {
		return nil
	}
	err := error(wire.Refuse(wire.Unavailable, "no node that holds the data is reachable"))
	for _, id := range s.env.Open.Order(holders) {
		if id == s.env.ID || s.env.Open.Down(id) && s.env.Peers.IsDown(id) {
			continue
		}
		err = s.env.Open.Call(ctx, id, func(ctx context.Context, id record.NodeID) error { return s.fetch(ctx, id, b) })
		if err == nil || errors.Is(err, blob.ErrFull) {
			break
		}
	}
	return err
}

// FetchEvidence downloads a blob that a provider offers for a check, and makes it part of the job's data.
func (s *Service) FetchEvidence(ctx context.Context, j Job, provider record.NodeID, b record.Blob) error {
	if s.isForeign(j, provider, b.Ref) {
		return errors.New("the blob belongs to another job")
	}
	s.claims.add(j.Ref(), s.env.Now()+record.Span(wire.EvidencePeriod), b.Ref)
	if err := s.fetch(ctx, provider, b); err != nil {
		return err
	}
	if size, _ := s.blobs.Size(b.Ref); uint64(size) != b.Size {
		return errors.New("the blob has another size")
	}
	return nil
}

// Has reports whether all of the blobs are stored locally.
func (s *Service) Has(list []record.Blob) bool {
	for _, ref := range refsOf(list) {
		if _, here := s.blobs.Size(ref); !here {
			return false
		}
	}
	return true
}

// fetch downloads a blob from one node, unless it is stored here already.
func (s *Service) fetch(ctx context.Context, from record.NodeID, b record.Blob) error {
	if _, here := s.blobs.Size(b.Ref); here {
		return nil
	}
	size := int64(b.Size)
	if size == 0 {
		size = -1
	}
	return s.blobs.Fetch(ctx, b.Ref, size, nil, from)
}
