package executor

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/provider/internal/draws"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/owed"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// snapshotState tracks the upload of a run's snapshots to its gateway. The initial usage does not
// change once the run has started. The other fields are guarded by run.mu.
type snapshotState struct {
	before  *record.Usage // usage at the snapshot that the run resumed from; nil for a fresh start
	unsaved string        // why the task could not be snapshotted

	announced *record.Usage // usage at the newest snapshot that a gateway has received

	noRoom       error             // why the last snapshot was not stored; nil if it was
	written      record.Blob       // last snapshot blob that the worker wrote, possibly incomplete
	latest       *record.Snapshot  // newest complete snapshot
	listed       []record.Snapshot // see record.Manifest.Snapshots
	stored       []record.Ref      // all complete snapshots, and the one from which the run has resumed
	unsent       bool              // the latest snapshot is waiting for the current upload to finish
	sending      bool
	sendingSince time.Time    // when the current upload began
	superseded   []record.Ref // older snapshots that the store may evict once a gateway has a newer one
	senders      sync.WaitGroup

	// uploading serialises uploads, so that an older snapshot is never announced after a newer one. It is a semaphore
	// and not a mutex, because an upload can block during a failover, and those waiting behind it must honour their
	// contexts.
	uploading *semaphore.Weighted
	resender  sync.WaitGroup
}

// A snapshotOutput stores a snapshot. If the store is full, it discards the snapshot instead of failing the run.
type snapshotOutput struct{ *output }

// Write implements io.Writer.
func (o *snapshotOutput) Write(b []byte) (int, error) {
	if n, err := o.output.Write(b); !errors.Is(err, blob.ErrFull) {
		return n, err
	}
	return len(b), nil
}

// Close implements io.Closer.
func (o *snapshotOutput) Close() error {
	err := o.output.Close()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.noRoom = nil
	if errors.Is(err, blob.ErrFull) {
		o.noRoom, err = err, nil
	}
	return err
}

// resume downloads a snapshot from the gateway and configures the run to resume from it.
func (r *run) resume(sealed []byte, into *sandbox.Spec) (s record.Snapshot, _ error) {
	plain, err := r.ex.env.Opener.Open(sealed, wire.SealSnapshot)
	if err == nil {
		err = record.Decode(plain, &s)
	}
	if err == nil {
		err = r.ex.erasures.AddDownloads(r.l.Job, s.Blobs())
	}
	if err == nil {
		r.ex.env.Blobs.Unretire(s.Blob.Ref) // This node may have saved it under an earlier lease.
		err = r.fetch(s.Blobs()...)
	}
	r.stored = append(r.stored, s.Blob.Ref)
	into.Resume, r.before = r.Register(s.Blob), &s.Used
	return s, err
}

// The save method handles a snapshot event from the sandbox and uploads the snapshot in the background. If several
// snapshots arrive during an upload, only the newest is uploaded next.
func (r *run) save(e sandbox.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.Text != "" {
		r.unsaved = e.Text
		r.l.SetUnsaved(e.Text)
		return
	}
	if r.noRoom != nil {
		r.unsaved = "the node has no room for its snapshot"
		r.ex.env.Log.Warn("a snapshot is discarded; free some disk space",
			"job", r.l.Signed.Value.Job.JobID(), "err", r.noRoom)
		if r.chain != nil {
			r.l.Cancel(lease.ErrNoRoom)
		}
		return
	}
	r.unsaved = ""
	if r.chain != nil {
		r.chain.add(r.written, e)
		return
	}
	if r.latest == nil {
		r.startResending()
	} else {
		r.superseded = append(r.superseded, r.latest.Blob.Ref)
	}
	r.latest, r.unsent = &record.Snapshot{Blob: r.written, Used: r.ex.usageWithRent(r.l, *e.Used)}, true
	r.listSnapshotLocked(*r.latest)
	r.stored = append(r.stored, r.written.Ref)
	if !r.sending {
		r.sending, r.sendingSince = true, time.Now()
		r.senders.Go(r.send)
	}
}

// send uploads the latest snapshot, and repeats that for as long as a newer one has appeared in the meantime.
func (r *run) send() {
	for {
		r.mu.Lock()
		due := r.unsent
		r.unsent, r.sending = false, due
		r.mu.Unlock()
		if !due {
			return
		}
		r.uploadLatest(r.ctx)
	}
}

// briefUpload is the time below which an upload does not delay the next snapshot. The worker hears of an upload's end
// only once a second.
const briefUpload = 2 * time.Second

// Uploading implements sandbox.SnapshotPacer. Snapshots therefore come no faster than the uplink carries them.
func (r *run) Uploading() bool {
	if r.chain != nil {
		return r.chain.isBusy()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sending && time.Since(r.sendingSince) > briefUpload
}

// LacksSnapshot implements sandbox.SnapshotKeeper.
func (r *run) LacksSnapshot() bool { return r.chain != nil && r.chain.isAwaited() }

// startResending uploads the latest snapshot to each standby that takes over the lease, until the run ends.
func (r *run) startResending() {
	if !r.l.Job.Value.Replicated() {
		return
	}
	gateway := r.l.Supervisor()
	r.resender.Go(func() {
		for {
			select {
			case <-r.ctx.Done():
				return
			case <-gateway.Replaced.Done():
			}
			gateway = r.l.Supervisor()
			r.uploadLatest(r.ctx)
		}
	})
}

// uploadLatest waits for any upload in progress, and then uploads the run's newest snapshot. It only logs a failure.
func (r *run) uploadLatest(ctx context.Context) {
	if r.uploading.Acquire(ctx, 1) != nil {
		return
	}
	defer r.uploading.Release(1)
	r.mu.Lock()
	s := *r.latest
	r.mu.Unlock()
	err := r.l.WithGateway(ctx, func(ctx context.Context, gateway record.NodeID) error {
		return r.uploadSnapshot(ctx, gateway, s)
	})
	if err != nil && ctx.Err() == nil {
		r.ex.env.Log.Warn("cannot upload snapshot", "job", r.l.Signed.Value.Job.JobID(), "err", err)
	}
}

// uploadLast returns when the gateway has the newest snapshot of a run that did not reach its end, or cannot take it.
// The tenant gets the run's outputs from that snapshot.
func (r *run) uploadLast(ctx context.Context) {
	if r.chain != nil {
		r.chain.drain(ctx)
		return
	}
	r.senders.Wait()
	r.mu.Lock()
	due := r.latest != nil && (r.announced == nil || *r.announced != r.latest.Used)
	latest := r.latest
	r.mu.Unlock()
	if due {
		ctx, cancel := context.WithTimeout(ctx, pushTimeout+wire.TransferTime(latest.Blob.Size))
		defer cancel()
		r.uploadLatest(ctx)
	}
}

// uploadSnapshot uploads a snapshot to a gateway, and then announces it in a lease event. It also releases the older
// snapshots that this one supersedes: they are retired, or only made the first to be evicted if a check may need them.
func (r *run) uploadSnapshot(ctx context.Context, gateway record.NodeID, s record.Snapshot) error {
	g, ok := r.ex.env.Mesh().Gateway(gateway)
	if !ok {
		return errors.New("the gateway is not in the mesh file")
	}
	if gateway != r.ex.env.ID { // a gateway on this node shares the blob store
		if err := r.ex.env.Blobs.PushAll(ctx, []record.Ref{s.Blob.Ref}, gateway, nil); err != nil {
			return fmt.Errorf("upload to gateway: %w", err)
		}
	}
	plain, err := record.Encode(s)
	if err != nil {
		return err
	}
	e := wire.LeaseEvent{Beat: true}
	if e.SavedWork, err = r.signSavedWork(ctx, gateway, s); err != nil && ctx.Err() == nil {
		r.ex.env.Log.Warn("cannot sign a receipt for a snapshot", "job", r.l.Signed.Value.Job.JobID(), "err", err)
	}
	if r.before != nil && r.l.Job.Value.Replicated() {
		e.Before = r.before.Work
	}
	if e.Saved, err = r.ex.env.Sealer.Seal(plain, wire.SealSnapshot, g.Key); err == nil {
		r.l.PublishSnapshot(&e)
		r.mu.Lock()
		r.announced = &s.Used
		for len(r.superseded) > 0 && r.superseded[0] != s.Blob.Ref {
			if r.l.Job.Value.HasEvidence() { // A delivery may start from any snapshot.
				r.ex.env.Blobs.MarkStale(r.superseded[0])
			} else {
				r.ex.env.RetireSnapshots(r.l.Gateways(), r.superseded[:1])
			}
			r.superseded = r.superseded[1:]
		}
		r.mu.Unlock()
	}
	return err
}

// keepSnapshots retains the snapshots of a finished run for as long as a check may ask for a state. It also reserves
// the disk space for reproducing such a state from them.
func (r *run) keepSnapshots() {
	data := owed.Lease{Inputs: r.l.InputBytes}
	r.mu.Lock()
	for _, s := range r.listed {
		data.Snapshots = append(data.Snapshots, s.Blob.Ref)
		data.State = max(data.State, s.Blob.Size)
	}
	stored := r.stored
	r.mu.Unlock()
	if data.State > 0 && r.l.Job.Value.HasEvidence() {
		draws.Keep(r.ex.env, r.l, data)
	}
	r.ex.env.RetireSnapshots(r.l.Gateways(), stored)
}
