package storage

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/wire"
)

const maxCause = 64 << 10 // bytes, sealed

// causeRetention returns the time until which the cause of a job's failure is kept.
func causeRetention(t record.Job, ended record.Millis) record.Millis {
	return max(RetainUntil(t), (ended + t.Retention).WholeHour())
}

// StoreCause seals and stores the cause of a job's failure, and returns its hash for the Close entry. It returns zero
// if there is no cause or storing fails, and the job then closes with only its reason code.
func (s *Service) StoreCause(j Job, cause *wire.Error) record.Ref {
	if cause == nil {
		return record.Ref{}
	}
	until := causeRetention(j.Value, s.env.Now())
	sealed, err := s.env.Seal(*cause, wire.SealCause,
		append(s.env.Mesh().GatewayKeys(j.Value.Gateways()), j.Key, s.env.Key.PublicKey())...)
	var refs []record.Ref
	if err == nil {
		refs, err = s.blobs.PutAll(until, sealed)
	}
	if err != nil {
		s.env.Log.Warn("cannot store the cause of a job's failure", "job", j.Ref().JobID(), "err", err)
		return record.Ref{}
	}
	s.grantToGateways(j, until, record.Blob{Ref: refs[0]})
	return refs[0]
}

// ReadCause returns the error that StoreCause stored, or nil if there is none or it has expired.
func (s *Service) ReadCause(ref record.Ref) *wire.Error {
	var e wire.Error
	if s.unsealBlob(ref, maxCause, wire.SealCause, &e) != nil {
		return nil
	}
	return &e
}

// RestoreCause is called for a Close entry by one of the job's gateways, and shares the cause of the failure with the
// others. Unless copied is nil, it also copies the cause from them in the background and passes it to that function.
func (s *Service) RestoreCause(j Job, e follower.Entry, copied func(*wire.Error)) {
	cause, until := record.Blob{Ref: e.Close.Detail}, causeRetention(j.Value, e.Time)
	if cause.Ref == (record.Ref{}) || !j.Value.Replicated() || until < s.env.Now() {
		return
	}
	s.grantToGateways(j, until, cause)
	if copied == nil {
		return
	}
	s.copyLater(j.Ref(), cause.Ref, until, func(ctx context.Context) error {
		if err := s.copyBlob(ctx, j.Value.Gateways(), cause); err != nil {
			return err
		}
		copied(s.ReadCause(cause.Ref))
		return s.blobs.PinAll(until, cause.Ref)
	})
}
