package storage

import (
	"errors"
	"maps"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/wire"
)

// A pending check keeps a job's data beyond its retention and beyond its tenant's wish, because either would otherwise
// end the check. This file deletes such data once the check is over.

// erasuresDir holds a deferredErasure for each such job.
const erasuresDir = "erasures"

type deferredErasure struct {
	Job   Job           `cbor:"1,keyasint"`
	After record.Millis `cbor:"2,keyasint"`
}

// An erasureTable holds the deferred erasures by job.
type erasureTable struct {
	mu  sync.Mutex
	all map[record.Ref]deferredErasure
}

// deferErasure has a job's data erased after the given time, unless that is already due earlier.
func (s *Service) deferErasure(j Job, after record.Millis) error {
	t := &s.erasures
	t.mu.Lock()
	defer t.mu.Unlock()
	if was, known := t.all[j.Ref()]; known && was.After <= after {
		return nil
	}
	x := deferredErasure{j, after}
	if err := s.env.SaveSealed(erasuresDir, j.Ref(), x); err != nil {
		return err
	}
	t.all[j.Ref()] = x
	return nil
}

// EraseAfterChecks frees the quota that a job's data uses, and leaves the data itself to EraseDeferred.
func (s *Service) EraseAfterChecks(j Job) (wire.EraseReply, error) {
	if err := s.deferErasure(j, 0); err != nil {
		return wire.EraseReply{}, err
	}
	for _, ref := range s.claims.onlyOf(j.Ref(), s.erasures.requested()) {
		s.access.uncount(j.By(), record.Blob{Ref: ref})
	}
	return wire.EraseReply{Pending: []record.NodeID{s.env.ID}}, nil
}

// requested returns the jobs whose tenants have asked for their erasure.
func (t *erasureTable) requested() (jobs []record.Ref) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for job, x := range t.all {
		if x.After == 0 {
			jobs = append(jobs, job)
		}
	}
	return jobs
}

// RetainForCheck keeps a job's inputs and a receipt's outputs until the given time. EraseDeferred deletes them earlier,
// once the job's retention is over and no check needs them.
func (s *Service) RetainForCheck(j Job, r record.Receipt, until record.Millis) error {
	body, err := s.ReadBody(j)
	if err != nil {
		return err
	}
	if j.Value.Audit != record.AuditAny { // The keepers may need the data for a dispute.
		after := RetainUntil(j.Value) + record.Span(env.OverrunAllowance(j.Value))
		if j.Value.Check == record.CheckAll { // The job may stay open until the check, and its retention counts from then.
			after = max(after, OutputsUntil(j.Value, until))
		}
		if err := s.deferErasure(j, after); err != nil {
			return err
		}
	}
	m, errManifest := s.readManifest(r.Outputs)
	refs := append(refsOf(append(body.Blobs(), receipt.Outputs(m)...)), j.Value.Body, r.Outputs)
	s.claims.add(j.Ref(), until)
	return errors.Join(errManifest, s.blobs.PinAll(until.WholeHour(), refs...))
}

// EraseDeferred erases the jobs whose time has come, unless their data is still needed. It tries again after a failure.
func (s *Service) EraseDeferred(now record.Millis, isNeeded func(job record.Ref) bool) {
	t := &s.erasures
	t.mu.Lock()
	all := maps.Clone(t.all)
	t.mu.Unlock()
	for job, x := range all {
		if now < x.After || isNeeded(job) {
			continue
		}
		if _, err := s.Erase(x.Job); err != nil || s.env.RemoveSealed(erasuresDir, job) != nil {
			continue
		}
		t.mu.Lock()
		delete(t.all, job)
		t.mu.Unlock()
	}
}
