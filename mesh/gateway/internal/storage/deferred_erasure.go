package storage

import (
	"errors"
	"maps"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/wire"
)

// A pending check keeps a job's data even after its retention has ended or its tenant has asked for erasure, because a
// tenant could otherwise stop the check. This file deletes such data once the check is over.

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

// atOnce is the deadline of an erasure that the tenant has asked for, which is due as soon as no check needs the data.
const atOnce record.Millis = 0

// deferErasure schedules the erasure of a job's data for after the given time. If one is already scheduled, the later
// time wins, except that atOnce always wins.
func (s *Service) deferErasure(j Job, after record.Millis) error {
	t := &s.erasures
	t.mu.Lock()
	defer t.mu.Unlock()
	if was, known := t.all[j.Ref()]; known && (was.After == atOnce || after != atOnce && after <= was.After) {
		return nil
	}
	x := deferredErasure{j, after}
	if err := s.env.SaveSealed(erasuresDir, j.Ref(), x); err != nil {
		return err
	}
	t.all[j.Ref()] = x
	return nil
}

// postponeErasure moves a job's scheduled erasure, if it has one, to the end of a retention that has been extended.
func (s *Service) postponeErasure(j Job, until record.Millis) error {
	if _, known := s.erasures.get(j.Ref()); !known {
		return nil
	}
	return s.deferErasure(j, until)
}

func (t *erasureTable) get(job record.Ref) (_ deferredErasure, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	x, known := t.all[job]
	return x, known
}

// EraseAfterChecks frees the quota that a job's data uses, and leaves the data itself to EraseDeferred.
func (s *Service) EraseAfterChecks(j Job) (wire.EraseReply, error) {
	if err := s.deferErasure(j, atOnce); err != nil {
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
		if x.After == atOnce {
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
		after := max(RetainUntil(j.Value), OutputsUntil(j.Value, s.env.Now()))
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
		if x, _ = t.get(job); now < x.After { // The job has just ended, which has renewed its retention.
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
