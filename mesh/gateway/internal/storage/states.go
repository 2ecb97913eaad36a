package storage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/receipt"
	"idlemesh/mesh/wire"
)

// A durable service ends a lease with a snapshot several times a minute, so nothing of these leases is pinned. Each of
// the job's gateways holds the latest snapshot, and a pending check holds what it needs. All else is deleted at once.
// The ledger names the manifest of the latest snapshot. The blob store keeps that snapshot under the job's name too,
// because nothing else protects it while the gateway is off or starting.

// A stateTable holds the latest snapshots of the open durable services.
type stateTable struct {
	mu    sync.Mutex
	byJob map[record.Ref]*keptState
}

// A keptState is the snapshot that this gateway has of a service, and the one that it should have.
type keptState struct {
	manifest record.Ref // zero until the first snapshot is here
	snapshot record.Snapshot
	release  func()
	// retainedUntil is set if the snapshot stays after the service's end.
	retainedUntil record.Millis

	wanted   record.Ref    // the manifest of the latest snapshot
	provider record.NodeID // which has saved that
}

// The blob store keeps a job's blobs under these prefixes, each followed by the job's hash.
const (
	settledState  = "state-"
	receivedState = "received-" // A crash may follow its settlement at once.
	onlyCopies    = "outputs-"
)

// keep replaces one of a job's kept sets. It only logs a failure, because a hold or a pin protects the blobs for now.
func (s *Service) keep(prefix string, job record.Ref, refs ...record.Ref) {
	if err := s.blobs.Keep(prefix+job.String(), refs...); err != nil {
		s.env.Log.Warn("cannot protect a job's data across a restart", "job", job.JobID(), "err", err)
	}
}

// dropEndedStates gives up the snapshots of the services that have ended while this gateway was off.
func (s *Service) dropEndedStates() {
	for _, name := range s.blobs.KeptNames() {
		for _, prefix := range []string{settledState, receivedState} {
			rest, isState := strings.CutPrefix(name, prefix)
			if job, err := record.ParseRef(rest); isState && err == nil && !s.jobs.IsOpen(job) {
				s.keep(prefix, job)
			}
		}
	}
}

// savedBlobs lists what a lease that has ended at a snapshot has uploaded, apart from its manifest.
func savedBlobs(m record.Manifest) []record.Blob {
	if m.State == nil {
		return receipt.Outputs(m)
	}
	return append(receipt.Outputs(m), m.State.Blobs()...)
}

// StoreState downloads and verifies the snapshot of a receipt that ends as record.Saved, and returns its manifest,
// which is empty if the receipt saves no state. It fails unless the gateway has the snapshot, because once the lease is
// settled, the service's caller discards the calls that could rebuild that state.
func (s *Service) StoreState(
	ctx context.Context, j Job, run receipt.Run, r record.Receipt,
) (m record.Manifest, _ error) {
	provider := run.Lease.Value.Bid.By()
	if !r.SavesState() {
		return m, nil
	}
	download := func(b record.Blob) error {
		if s.isForeign(j, provider, b.Ref) {
			return receipt.Invalid("the snapshot was not uploaded")
		}
		return s.fetch(ctx, provider, b)
	}
	err := download(record.Blob{Ref: r.Outputs})
	if err == nil {
		m, err = s.readManifest(r.Outputs)
	}
	if err == nil {
		err = run.CheckState(m)
	}
	if err != nil {
		return m, fmt.Errorf("manifest: %w", err)
	}
	blobs := savedBlobs(m)
	for _, b := range blobs {
		if err := download(b); err != nil {
			return m, err
		}
		if size, _ := s.blobs.Size(b.Ref); uint64(size) != b.Size || len(b.Key) != 32 {
			return m, receipt.Invalid("a blob of the snapshot has another size, or no key")
		}
	}
	if err := errors.Join(run.CheckManifest(m, s.blobs.Size), run.CheckEvidence(r, m)); err != nil {
		return m, err
	}
	s.access.uncount(provider, append(blobs, record.Blob{Ref: r.Outputs})...)
	s.keep(receivedState, j.Ref(), append(refsOf(m.State.Blobs()), r.Outputs)...)
	return m, nil
}

// KeepState makes the snapshot in a manifest the service's current state on this gateway, and charges it to the
// tenant's quota. If the snapshot is not here yet, KeepState reports false and copies it in the background.
func (s *Service) KeepState(j Job, manifest record.Ref, provider record.NodeID) (record.Snapshot, bool) {
	t := &s.states
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byJob == nil {
		t.byJob = map[record.Ref]*keptState{}
	}
	k := t.byJob[j.Ref()]
	if k == nil {
		k = &keptState{release: func() {}}
		t.byJob[j.Ref()] = k
	}
	k.wanted, k.provider = manifest, provider
	if k.manifest == manifest {
		return k.snapshot, true
	}
	m, err := s.readManifest(manifest)
	if err != nil || m.State == nil || !s.Has(m.State.Blobs()) {
		s.copyLater(j.Ref(), j.Ref(), RetainUntil(j.Value), func(ctx context.Context) error { return s.copyState(ctx, j) })
		return record.Snapshot{}, false
	}
	s.replaceStateLocked(j, k, manifest, m)
	return k.snapshot, true
}

// replaceStateLocked holds a service's new snapshot in place of the previous one, and moves the charge on the tenant's
// quota to it. All that the lease has uploaded is marked for deletion as soon as nothing holds it.
func (s *Service) replaceStateLocked(j Job, k *keptState, manifest record.Ref, m record.Manifest) {
	blobs := m.State.Blobs()
	release := s.blobs.Hold(append(refsOf(blobs), manifest)...)
	s.keep(settledState, j.Ref(), append(refsOf(blobs), manifest)...)
	all := append(refsOf(savedBlobs(m)), manifest)
	s.claims.add(j.Ref(), RetainUntil(j.Value), all...)
	s.blobs.Discard(all...)

	until := RetainUntil(j.Value) // The service may sleep until it expires.
	s.access.uncount(j.By(), k.snapshot.Blobs()...)
	s.access.count(j.By(), until, blobs...)
	s.grantToGateways(j, until, append(blobs, record.Blob{Ref: manifest})...)
	if s.access.mayRead(j.By(), k.snapshot.Blob.Ref, s.env.Now()) { // The tenant may be about to download it.
		time.AfterFunc(env.TransferAllowance, k.release)
	} else {
		k.release()
	}
	k.manifest, k.snapshot, k.release = manifest, *m.State, release
}

// copyState downloads a service's latest snapshot from its other gateways or from its provider.
func (s *Service) copyState(ctx context.Context, j Job) error {
	s.states.mu.Lock()
	k, isOpen := s.states.byJob[j.Ref()]
	if !isOpen {
		s.states.mu.Unlock()
		return nil
	}
	manifest, provider := k.wanted, k.provider
	s.states.mu.Unlock()
	snapshot, err := s.LoadState(ctx, j, manifest, provider)
	s.states.mu.Lock()
	defer s.states.mu.Unlock()
	if k.wanted != manifest && k.manifest != manifest { // A check may hold it, but nothing else will.
		s.blobs.Discard(append(refsOf(snapshot.Blobs()), manifest)...)
	}
	return err
}

// LoadState returns the snapshot in a manifest. It first downloads what is missing here, from the job's other gateways
// or from some providers.
func (s *Service) LoadState(
	ctx context.Context, j Job, manifest record.Ref, providers ...record.NodeID,
) (record.Snapshot, error) {
	holders := append(j.Value.Gateways(), providers...)
	if err := s.copyBlob(ctx, holders, record.Blob{Ref: manifest}); err != nil {
		return record.Snapshot{}, err
	}
	snapshot, err := s.ReadState(manifest)
	if err != nil {
		return snapshot, err
	}
	return snapshot, s.copyBlobs(ctx, holders, snapshot.Blobs()...)
}

// ReadState returns the snapshot in a stored manifest.
func (s *Service) ReadState(manifest record.Ref) (record.Snapshot, error) {
	m, err := s.readManifest(manifest)
	switch {
	case err != nil:
		return record.Snapshot{}, err
	case m.State == nil:
		return record.Snapshot{}, errors.New("the manifest has no snapshot")
	}
	return *m.State, nil
}

// ReleaseState deletes the snapshot of a service that has ended and takes it off the tenant's quota, unless
// KeepSnapshots has pinned it.
func (s *Service) ReleaseState(j Job) {
	s.states.mu.Lock()
	defer s.states.mu.Unlock()
	s.keep(settledState, j.Ref())
	s.keep(receivedState, j.Ref())
	k := s.states.byJob[j.Ref()]
	if k == nil {
		return
	}
	s.access.uncount(j.By(), k.snapshot.Blobs()...)
	if k.retainedUntil != 0 {
		s.access.count(j.By(), k.retainedUntil, k.snapshot.Blob)
	}
	k.release()
	delete(s.states.byJob, j.Ref())
}

// noteRetained tells ReleaseState that a service's snapshot stays until the given time.
func (s *Service) noteRetained(job record.Ref, until record.Millis) {
	s.states.mu.Lock()
	defer s.states.mu.Unlock()
	if k := s.states.byJob[job]; k != nil {
		k.retainedUntil = until
	}
}

// saveFinalState writes the record through which LoadSnapshots finds the snapshot of a service that has ended.
func (s *Service) saveFinalState(j Job, snap Snapshot) error {
	sealed, err := s.env.Seal(snap.Snapshot, wire.SealSnapshot, s.env.Key.PublicKey())
	if err != nil {
		return err
	}
	return s.writeSnapshot(j.Ref(), 0, snapshotFile{Lease: snap.Lease, Sealed: sealed})
}

// HoldEvidence protects what the check of a service's lease needs from deletion, until release is called. The argument
// manifest is the lease's own, and origin is the manifest of the snapshot from which the lease began.
func (s *Service) HoldEvidence(manifest, origin record.Ref) (release func()) {
	refs := []record.Ref{manifest, origin}
	if m, err := s.readManifest(manifest); err == nil {
		refs = append(refs, refsOf(append(savedBlobs(m), record.MessageBlobs(m.Requests)...))...)
	}
	if snapshot, err := s.ReadState(origin); err == nil {
		refs = append(refs, refsOf(snapshot.Blobs())...)
	}
	end := s.blobs.Hold(refs...)
	return func() {
		end()
		// The store forgets at a restart which blobs may be deleted, so these are marked again. That must wait until the
		// gateway is ready, because only then is the service's latest snapshot held against deletion.
		if s.env.IsReady() {
			s.blobs.Retire(refs...)
		}
	}
}
