package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/wire"
)

// A pendingFetch refers to a task's outputs, which its provider keeps for the job's retention period.
type pendingFetch struct {
	job      Job
	manifest record.Ref
	from     record.NodeID
	until    record.Millis
	sealed   []byte // the manifest, if it has come with the receipt
}

// StoreOutputs verifies a task's outputs against its receipt, protects them from eviction and lets the tenant download
// them. It returns their manifest, which is empty if the run has none or it could not be stored. If the gateway's disk
// is full, the outputs are fetched later.
func (s *Service) StoreOutputs(
	ctx context.Context, j Job, run receipt.Run, r record.Receipt, sealed []byte,
) (m record.Manifest, _ error) {
	if r.Outputs == (record.Ref{}) {
		return m, nil
	}
	d := pendingFetch{j, r.Outputs, run.Lease.Value.Bid.By(), OutputsUntil(j.Value, s.env.Now()), sealed}
	if len(sealed) == 0 { // A large manifest is uploaded as a blob.
		if s.isForeign(j, d.from, r.Outputs) {
			return m, receipt.Invalid("the manifest was not uploaded")
		}
		err := s.fetch(ctx, d.from, record.Blob{Ref: r.Outputs})
		if errors.Is(err, blob.ErrFull) {
			s.deferOutputs(d, err)
			return m, nil
		}
		if err == nil {
			sealed, err = s.blobs.Bytes(r.Outputs, record.MaxManifest)
		}
		if err != nil {
			return m, fmt.Errorf("manifest: %w", err)
		}
	}
	if blob.Sum(sealed) != r.Outputs {
		return m, receipt.Invalid("the manifest does not match its hash")
	}
	if err := s.env.Unseal(sealed, wire.SealManifest, &m); err != nil {
		return m, fmt.Errorf("manifest: %w", err)
	}
	size, errStore := s.outputSizes(ctx, d.from, m)
	ownSize := func(ref record.Ref) (int64, bool) {
		n, here := size(ref)
		return n, here && !s.isForeign(j, d.from, ref)
	}
	if err := cmp.Or(run.CheckManifest(m, ownSize), run.CheckEvidence(r, m)); err != nil {
		return m, err
	}
	if errStore == nil {
		_, errStore = s.blobs.PutAll(d.until, sealed)
	}
	if errStore == nil {
		errStore = s.blobs.PinAll(d.until, append(refsOf(receipt.Outputs(m)), r.Outputs)...)
	}
	s.grantOutputs(d, m)
	if errStore != nil {
		s.deferOutputs(d, errStore)
	}
	return m, nil
}

// outputSizes downloads any outputs that are not stored locally, and returns a function that looks up an output's
// size. If the disk is full, it also returns that error, and the lookup uses the sizes that the manifest claims.
func (s *Service) outputSizes(
	ctx context.Context, from record.NodeID, m record.Manifest,
) (size func(record.Ref) (int64, bool), errFull error) {
	claimed := map[record.Ref]int64{}
	for _, b := range receipt.Outputs(m) {
		if _, here := s.blobs.Size(b.Ref); here {
			continue
		}
		err := errFull
		if err == nil {
			err = s.fetch(ctx, from, b)
		}
		if errors.Is(err, blob.ErrFull) {
			errFull, claimed[b.Ref] = err, int64(b.Size)
		}
	}
	return func(ref record.Ref) (int64, bool) {
		if n, ok := claimed[ref]; ok {
			return n, true
		}
		return s.blobs.Size(ref)
	}, errFull
}

// grantOutputs moves outputs from the provider's quota to the tenant's, and lets the tenant fetch them.
func (s *Service) grantOutputs(d pendingFetch, m record.Manifest) {
	if d.from != d.job.By() {
		s.access.uncount(d.from, receipt.Outputs(m)...)
	}
	s.grantToTenant(d.job, d.until, d.manifest, receipt.Outputs(m))
}

// RestoreOutputs is called for a settlement that was read from the ledger. It lets the tenant download the task's
// outputs, unless their retention period is over, and copies those that are missing here.
func (s *Service) RestoreOutputs(j Job, e follower.Entry) {
	r := e.Settle.Receipt
	d := pendingFetch{j, r.Value.Outputs, r.By(), OutputsUntil(j.Value, e.Time), nil}
	if d.manifest == (record.Ref{}) || d.until < s.env.Now() {
		return
	}
	if m, err := s.readManifest(d.manifest); err == nil && s.Has(receipt.Outputs(m)) {
		s.grantOutputs(d, m)
		return
	}
	s.copyOutputsLater(d)
}

// deferOutputs leaves outputs that do not fit on this node's disk with their provider until there is space.
func (s *Service) deferOutputs(d pendingFetch, why error) {
	s.env.Log.Warn("cannot fetch outputs from the provider; will retry", "job", d.job.Ref().JobID(),
		"node", d.from.Short(), "err", why)
	s.copyOutputsLater(d)
}

func (s *Service) copyOutputsLater(d pendingFetch) {
	s.copyLater(d.job.Ref(), d.manifest, d.until, func(ctx context.Context) error { return s.copyOutputs(ctx, d) })
}

// copyOutputs fetches a task's outputs from the job's other gateways or from the task's provider.
func (s *Service) copyOutputs(ctx context.Context, d pendingFetch) error {
	if len(d.sealed) > 0 { // The provider may have left, since its upload has succeeded.
		if _, err := s.blobs.PutAll(d.until, d.sealed); err != nil {
			return err
		}
	}
	holders := append(d.job.Value.Gateways(), d.from)
	if err := s.copyBlob(ctx, holders, record.Blob{Ref: d.manifest}); err != nil {
		return err
	}
	m, err := s.readManifest(d.manifest)
	if err != nil {
		return err
	}
	s.claims.add(d.job.Ref(), d.until, append(refsOf(receipt.Outputs(m)), d.manifest)...)
	if err := s.copyBlobs(ctx, holders, receipt.Outputs(m)...); err != nil {
		return err
	}
	if err := s.blobs.PinAll(d.until, append(refsOf(receipt.Outputs(m)), d.manifest)...); err != nil {
		return err
	}
	s.grantOutputs(d, m)
	return nil
}

func (s *Service) readManifest(ref record.Ref) (m record.Manifest, err error) {
	err = s.unsealBlob(ref, record.MaxManifest, wire.SealManifest, &m)
	return m, err
}

// LoadResult returns the body of a job and the manifest of one of its receipts. It first downloads the inputs and
// outputs that are missing here.
func (s *Service) LoadResult(
	ctx context.Context, j Job, r record.Signed[record.Receipt],
) (body record.Body, m record.Manifest, err error) {
	if body, err = s.ReadBody(j); err != nil {
		return body, m, err
	}
	holders := append(j.Value.Gateways(), r.By())
	if err := s.copyBlob(ctx, holders, record.Blob{Ref: r.Value.Outputs}); err != nil {
		return body, m, fmt.Errorf("manifest: %w", err)
	}
	if m, err = s.readManifest(r.Value.Outputs); err != nil {
		return body, m, err
	}
	return body, m, s.copyBlobs(ctx, holders, append(receipt.Outputs(m), body.Blobs()...)...)
}
