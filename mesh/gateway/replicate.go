package gateway

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	maxPendingCopies  = 10_000
	maxParallelCopies = 8
	// firstCopyDelay lets the tenant send a new job to its standby first, which makes the copy unnecessary.
	firstCopyDelay = 50 * time.Millisecond
	maxCopyDelay   = time.Minute
)

// A copyQueue tracks the data that this gateway should hold but has yet to fetch. The ledger names all such data, so
// the queue needs no persistence, and a gateway that was down repairs its copies when it replays the log.
type copyQueue struct {
	slots chan struct{} // semaphore for running copies

	mu      sync.Mutex
	pending map[record.Ref]record.Ref // the job of each copy
}

func newCopyQueue() *copyQueue {
	return &copyQueue{slots: make(chan struct{}, maxParallelCopies), pending: map[record.Ref]record.Ref{}}
}

// add reports whether the key was added. It returns an error if the queue is full.
func (q *copyQueue) add(key, job record.Ref) (bool, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if _, known := q.pending[key]; known {
		return false, nil
	}
	if len(q.pending) >= maxPendingCopies {
		return false, fmt.Errorf("%d copies are already pending", len(q.pending))
	}
	q.pending[key] = job
	return true, nil
}

func (q *copyQueue) jobs() []record.Ref {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Collect(maps.Values(q.pending))
}

func (q *copyQueue) remove(key record.Ref) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.pending, key)
}

// copyLater runs a copy of one of the job's blobs in the background. It retries with exponential backoff until the copy
// succeeds or the blob's retention ends.
func (g *Gateway) copyLater(j *job, key record.Ref, until record.Millis, run func(context.Context) error) {
	if until < g.now() || !g.isMember(g.log.self) {
		return
	}
	added, err := g.copies.add(key, j.ref)
	if err != nil {
		g.cfg.Log.Warn("cannot copy a job's data to this gateway", "job", j.ref.JobID(), "err", err)
	}
	if !added {
		return
	}
	g.work.Go(func(ctx context.Context) {
		defer func() {
			if ctx.Err() == nil { // The checkpoint that a stopping gateway writes must still list the copy.
				g.copies.remove(key)
			}
		}()
		for wait := firstCopyDelay; delay.Sleep(ctx, wait) && g.now() <= until; wait = min(2*wait, maxCopyDelay) {
			g.copies.slots <- struct{}{}
			err := g.unlessErased(ctx, j, run)
			<-g.copies.slots
			if err == nil {
				return
			}
			if wait < maxCopyDelay && 2*wait >= maxCopyDelay {
				g.cfg.Log.Warn("cannot copy a job's data to this gateway; will retry", "job", j.ref.JobID(), "err", err)
			}
		}
	})
}

// copyBlobs downloads the blobs that are not stored locally, each from the first holder that has it.
func (g *Gateway) copyBlobs(ctx context.Context, holders []record.NodeID, list ...record.Blob) error {
	for _, b := range list {
		if b.Size > 0 {
			if err := g.copyBlob(ctx, holders, b); err != nil {
				return err
			}
		}
	}
	return nil
}

// copyBlob downloads one blob. A size of zero means that the size is unknown.
func (g *Gateway) copyBlob(ctx context.Context, holders []record.NodeID, b record.Blob) error {
	if _, here := g.cfg.Blobs.Size(b.Ref); here {
		return nil
	}
	err := error(wire.Refuse(wire.Unavailable, "no node that holds the data is reachable"))
	for _, id := range g.picker.Order(holders) {
		if id == g.log.self || g.picker.Down(id) && g.peers.isDown(id) {
			continue
		}
		err = g.picker.Call(ctx, id, func(ctx context.Context, id record.NodeID) error { return g.fetch(ctx, id, b) })
		if err == nil || errors.Is(err, blob.ErrFull) {
			break
		}
	}
	return err
}

// hasBlobs reports whether all of the blobs are stored locally.
func (g *Gateway) hasBlobs(list []record.Blob) bool {
	for _, ref := range refsOf(list) {
		if _, here := g.cfg.Blobs.Size(ref); !here {
			return false
		}
	}
	return true
}

// hasInputsLocked reports whether this gateway has everything that an open job's tasks need.
func (g *Gateway) hasInputsLocked(j *job) bool {
	return j.body.Module.Ref != (record.Ref{}) && g.hasBlobs(j.body.Blobs())
}

// restoreInputsLocked is called for a Job entry that names this gateway and was read from the ledger. It loads the
// job's body, and copies whatever is missing from the job's other gateways.
func (g *Gateway) restoreInputsLocked(j *job) {
	until := retainUntil(j.signed.Value)
	if g.loadBodyLocked(j) == nil && g.hasInputsLocked(j) || !j.signed.Value.Replicated() {
		return
	}
	g.copyLater(j, j.ref, until, func(ctx context.Context) error { return g.copyInputs(ctx, j) })
}

// copyInputs fetches a job's body and inputs from its other gateways.
func (g *Gateway) copyInputs(ctx context.Context, j *job) error {
	terms := j.signed.Value
	g.claims.add(j.ref, retainUntil(terms), terms.Body) // An erasure must also find a copy that was interrupted.
	if err := g.copyBlob(ctx, terms.Gateways(), record.Blob{Ref: terms.Body}); err != nil {
		return err
	}
	body, err := g.readBody(j)
	if err != nil {
		return err
	}
	if err := g.storage.checkQuota(j.signed.By(), body.Blobs(), g.cfg.Quota); err != nil {
		return err
	}
	g.claims.add(j.ref, retainUntil(terms), refsOf(body.Blobs())...)
	if err := g.copyBlobs(ctx, terms.Gateways(), body.Blobs()...); err != nil {
		return err
	}
	sealed, err := g.cfg.Blobs.Bytes(terms.Body, maxBody)
	if err != nil {
		return err
	}
	return g.keepInputs(j, sealed, body)
}

// keepInputs stores the body of a job that is already in the ledger, and pins the job's inputs.
func (g *Gateway) keepInputs(j *job, sealed []byte, body record.Body) error {
	if err := g.storeJob(j.signed.Value, sealed, body); err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	g.setBodyLocked(j, body)
	return nil
}
