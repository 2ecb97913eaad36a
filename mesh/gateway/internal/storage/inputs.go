package storage

import (
	"context"
	"errors"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// MaxBody limits the bytes of a job's sealed body.
const MaxBody = 2 << 20

// RetainUntil returns the time until which a job's body and inputs are retained.
func RetainUntil(t record.Job) record.Millis {
	return (t.Expires + record.Millis(t.Limits.Wall) + t.Retention).WholeHour()
}

// CheckBodyOwner rejects a job that refers to another tenant's encrypted body. Without this check, an attacker could
// submit a victim's body as its own job, and the gateway would decrypt the body for a provider that the attacker
// controls.
func (s *Service) CheckBodyOwner(j Job) error {
	if !s.access.ownsBody(j) {
		return wire.Refuse(wire.Denied, "submit: the job's body blob belongs to another tenant's job")
	}
	return s.Err()
}

// OpenBody decrypts the body that was submitted with a job.
func (s *Service) OpenBody(q wire.JobRequest) (body record.Body, _ error) {
	if err := s.CheckBodyOwner(q.Job); err != nil {
		return body, err
	}
	if err := s.env.Unseal(q.Body, wire.SealBody, &body); err != nil {
		return body, wire.Refuse(wire.Invalid, "submit: body: "+err.Error())
	}
	return body, nil
}

// Admit decides whether a tenant may use blobs in a job. They must fit in its quota, be stored here, and be its own or
// public.
func (s *Service) Admit(tenant record.NodeID, blobs []record.Blob) error {
	if err := s.checkFundedQuota(tenant, blobs); err != nil {
		return err
	}
	return s.checkBlobs(tenant, blobs, false)
}

// AdmitCopy is like Admit for a job that another gateway has admitted, and so has vouched for. It first tries to copy
// the missing blobs from the job's other gateways.
func (s *Service) AdmitCopy(ctx context.Context, j Job, blobs []record.Blob) error {
	if err := s.checkFundedQuota(j.By(), blobs); err != nil {
		return err
	}
	s.access.allowUploads(j.By(), s.env.Now()+env.BalanceCacheTTL) // All of the tenant's credits may be in the escrow.
	// If the copy fails, checkBlobs tells the tenant to upload what is missing.
	_ = s.copyBlobs(ctx, j.Value.Gateways(), blobs...)
	return s.checkBlobs(j.By(), blobs, true)
}

// checkBlobs requires blobs to be stored here. A blob that the tenant may not use counts as missing, unless another
// gateway has vouched for it.
func (s *Service) checkBlobs(tenant record.NodeID, blobs []record.Blob, vouched bool) error {
	for _, b := range blobs {
		if b.Size == 0 {
			continue
		}
		n, here := s.blobs.Size(b.Ref)
		switch {
		case !here || !vouched && !s.MayUse(tenant, b.Ref):
			return &wire.Error{
				Code: wire.Invalid, Next: wire.UploadFirst,
				Text: fmt.Sprintf("submit: blob %s has not been uploaded to this gateway", b.Ref.String()[:12]),
			}
		case uint64(n) != b.Size:
			return wire.Refuse(wire.Invalid,
				fmt.Sprintf("submit: blob %s has %d bytes, but the job declares %d", b.Ref.String()[:12], n, b.Size))
		}
	}
	return nil
}

// StoreInputs stores a job's sealed body and pins its blobs until the retention period is over.
func (s *Service) StoreInputs(q wire.JobRequest, body record.Body) error {
	if err := s.CheckBodyOwner(q.Job); err != nil {
		return err
	}
	until := RetainUntil(q.Job.Value)
	_, err := s.blobs.PutAll(until, q.Body)
	if errors.Is(err, blob.ErrFull) {
		return s.nameUnfetched(q.Job.By(), &wire.Error{
			Code: wire.Funds, Text: "submit: the gateway's disk is full, or its blob store is at its limit",
			Next: "run the command again once the gateway has free space, which meshctl job erase makes",
		})
	}
	if err != nil {
		return fmt.Errorf("store the job body: %w", err)
	}
	if err := s.blobs.PinAll(until, refsOf(body.Blobs())...); err != nil {
		return fmt.Errorf("pin the job's blobs: %w", err)
	}
	return nil
}

// GrantInputs charges a job's inputs to its tenant and lets the job's parties download them. Every tenant may use the
// public ones, which is recorded as a grant to the zero ID.
func (s *Service) GrantInputs(j Job, body record.Body) {
	until := RetainUntil(j.Value)
	s.grantToTenant(j, until, j.Value.Body, body.Blobs())
	for _, b := range body.Blobs() {
		if b.Public() && b.Size > 0 && until >= s.env.Now() {
			s.access.grant(record.NodeID{}, until, b)
		}
	}
}

// ReadBody returns a job's body, if it is stored here.
func (s *Service) ReadBody(j Job) (body record.Body, err error) {
	if s.claims.isErased(j.Ref()) {
		return body, wire.Refuse(wire.NotFound, "the job's data has been erased")
	}
	if err = s.CheckBodyOwner(j); err == nil {
		err = s.unsealBlob(j.Value.Body, MaxBody, wire.SealBody, &body)
	}
	return body, err
}

// CopyInputs fetches a job's body and inputs from its other gateways in the background, and then calls done.
func (s *Service) CopyInputs(j Job, done func(record.Body)) {
	s.copyLater(j.Ref(), j.Ref(), RetainUntil(j.Value), func(ctx context.Context) error {
		body, err := s.copyInputs(ctx, j)
		if err == nil {
			done(body)
		}
		return err
	})
}

func (s *Service) copyInputs(ctx context.Context, j Job) (body record.Body, err error) {
	terms := j.Value
	s.claims.add(j.Ref(), RetainUntil(terms), terms.Body) // An erasure must also find a copy that was interrupted.
	if err := s.copyBlob(ctx, terms.Gateways(), record.Blob{Ref: terms.Body}); err != nil {
		return body, err
	}
	if body, err = s.ReadBody(j); err != nil {
		return body, err
	}
	if err := s.access.checkQuota(j.By(), body.Blobs(), s.quota()); err != nil {
		return body, err
	}
	s.claims.add(j.Ref(), RetainUntil(terms), refsOf(body.Blobs())...)
	if err := s.copyBlobs(ctx, terms.Gateways(), body.Blobs()...); err != nil {
		return body, err
	}
	sealed, err := s.blobs.Bytes(terms.Body, MaxBody)
	if err != nil {
		return body, err
	}
	return body, s.StoreInputs(wire.JobRequest{Job: j, Body: sealed}, body)
}
