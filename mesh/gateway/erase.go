package gateway

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

const (
	// erasedDir holds a tombstone for each erased job, which keeps a restarted gateway from copying the job's data
	// back. A tombstone is an empty file named JOB-UNTIL.
	erasedDir         = "erased"
	forgetTimeout     = 5 * time.Second // time limit for a provider's reply to Forget
	maxParallelForget = 64
)

// An eraser is a Blobs that can delete blobs before their pins expire.
type eraser interface {
	Erase(refs ...record.Ref) (int64, error)
}

// erase deletes this gateway's copies of an ended job's data. For a job without retention, it also tells the job's
// providers to delete theirs. It is idempotent, and the tenant calls it on each of the job's gateways.
func (g *Gateway) erase(ctx context.Context, _ wire.Caller, q wire.JobQuery) (rep wire.EraseReply, _ error) {
	j, err := g.findCurrent(ctx, q.Job)
	if err != nil {
		return rep, err
	}
	j.mu.Lock()
	ended := j.endedLocked()
	j.mu.Unlock()
	switch {
	case !ended:
		return rep, &wire.Error{Code: wire.Invalid, Text: "erase: the job has not ended",
			Next: "meshctl job cancel " + j.ref.JobID()}
	case j.signed.Value.Audit == record.AuditAny:
		return rep, wire.Refuse(wire.Invalid, "erase: the keepers audit this job, so its data is kept for disputes")
	}
	store, ok := g.cfg.Blobs.(eraser)
	if !ok {
		return rep, wire.Refuse(wire.Invalid, "erase: this gateway's blob store cannot erase")
	}
	if rep, err = g.eraseLocal(store, j); err != nil || !j.signed.Value.NoRetention {
		return rep, err
	}
	var lost []record.Ref
	if rep.Pending, lost, err = g.eraseOnProviders(ctx, j.ref); err != nil {
		return rep, err
	}
	n, err := store.Erase(lost...)
	rep.Bytes += uint64(n)
	return rep, err
}

func (g *Gateway) eraseLocal(store eraser, j *job) (rep wire.EraseReply, _ error) {
	// The extra hour covers outputs, whose retention starts after their upload.
	until := max(retainUntil(j.signed.Value), g.now()+j.signed.Value.Retention) + record.Span(transferAllowance)
	own, shared, idle := g.claims.seal(j.ref, until)
	if !idle {
		return rep, &wire.Error{Code: wire.Unavailable, Text: "erase: the job's data is being audited or copied",
			Next: "try again"}
	}
	n, err := store.Erase(own...)
	if err == nil && g.cfg.Dir != "" {
		err = writeStateFile(filepath.Join(g.cfg.path(erasedDir), fmt.Sprintf("%s-%d", j.ref, int64(until))), nil)
	}
	if err != nil {
		return rep, err
	}
	g.claims.release(j.ref)
	g.dropSavedStates() // They hold the keys of the job's snapshots.
	for _, ref := range own {
		g.storage.uncount(j.signed.By(), record.Blob{Ref: ref})
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.body = record.Body{Service: j.body.Service}
	return wire.EraseReply{Bytes: uint64(n), Shared: shared}, nil
}

// eraseOnProviders calls Forget on every provider that has held a lease of the job, and returns those that failed. It
// also returns the blobs that the job's lost attempts left on this gateway.
func (g *Gateway) eraseOnProviders(
	ctx context.Context, job record.Ref,
) (pending []record.NodeID, lost []record.Ref, _ error) {
	providers := map[record.NodeID]bool{}
	for e, err := range g.log.query(ctx, wire.QueryRequest{Job: job, Kind: record.TypeLease}) {
		if err != nil {
			return nil, nil, err
		}
		providers[e.Lease.Value.Bid.By()] = true
	}
	var mu sync.Mutex
	var calls errgroup.Group
	calls.SetLimit(maxParallelForget)
	for id := range providers {
		calls.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
			defer cancel()
			rep, err := wire.Call(ctx, g.cfg.Open, id, wire.Forget, wire.ForgetRequest{Job: job})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				pending = append(pending, id)
			}
			lost = append(lost, g.releaseUploads(id, rep.Outputs)...)
			return nil
		})
	}
	err := calls.Wait()
	return pending, lost, err
}

// releaseUploads returns those of the blobs that a provider uploaded and no job claims, and takes them off its quota. A
// provider thus cannot have another party's data deleted by naming it.
func (g *Gateway) releaseUploads(provider record.NodeID, refs []record.Ref) (released []record.Ref) {
	for _, ref := range refs {
		if !g.claims.isClaimed(ref) && g.storage.isCounted(provider, ref) {
			g.storage.uncount(provider, record.Blob{Ref: ref})
			released = append(released, ref)
		}
	}
	return released
}

// loadTombstones marks the jobs that have a tombstone as erased, and removes the tombstones that have expired.
func (g *Gateway) loadTombstones() {
	if g.cfg.Dir == "" {
		return
	}
	files, _ := os.ReadDir(g.cfg.path(erasedDir)) // The directory does not exist before the first erasure.
	for _, f := range files {
		name, expiry, _ := strings.Cut(f.Name(), "-")
		var until int64
		job, err := record.ParseRef(name)
		if _, errScan := fmt.Sscan(expiry, &until); err != nil || errScan != nil {
			continue
		}
		if record.Millis(until) >= g.now() {
			g.claims.seal(job, record.Millis(until))
		} else {
			_ = os.Remove(filepath.Join(g.cfg.path(erasedDir), f.Name())) // The next sweep tries again.
		}
	}
}

// unlessErased runs f, during which the job cannot be erased. It does nothing if the job has been erased.
func (g *Gateway) unlessErased(ctx context.Context, j *job, f func(context.Context) error) error {
	done, ok := g.claims.use(j.ref)
	if !ok {
		return nil
	}
	defer done()
	return f(ctx)
}
