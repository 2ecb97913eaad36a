package storage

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
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

const (
	// erasedDir holds a tombstone for each erased job, which keeps a restarted gateway from copying the job's data
	// back. A tombstone is an empty file named JOB-UNTIL.
	erasedDir         = "erased"
	forgetTimeout     = 5 * time.Second // time limit for a provider's reply to Forget
	maxParallelForget = 64
)

// Erase deletes this gateway's copies of an ended job's data, except the blobs that another job retains. It is
// idempotent.
func (s *Service) Erase(j Job) (rep wire.EraseReply, _ error) {
	// The extra hour covers outputs, whose retention starts after their upload.
	until := max(RetainUntil(j.Value), OutputsUntil(j.Value, s.env.Now())) + record.Span(env.TransferAllowance)
	own, shared, idle := s.claims.seal(j.Ref(), until)
	if !idle {
		return rep, &wire.Error{Code: wire.Unavailable, Text: "erase: the job's data is being audited or copied",
			Next: "try again"}
	}
	if err := s.Err(); err != nil {
		return rep, err
	}
	n, err := s.blobs.Erase(own...)
	if err == nil && s.env.Dir != "" {
		err = env.WriteFile(filepath.Join(s.env.Path(erasedDir), fmt.Sprintf("%s-%d", j.Ref(), int64(until))), nil)
	}
	if err != nil {
		return rep, err
	}
	s.claims.release(j.Ref())
	s.forgetUnfetched(j.Ref())
	s.dropSnapshots() // Their records hold the keys of the snapshots.
	for _, ref := range own {
		s.access.uncount(j.By(), record.Blob{Ref: ref})
	}
	return wire.EraseReply{Bytes: uint64(n), Shared: shared}, nil
}

// IsErased reports whether a job's data has been erased.
func (s *Service) IsErased(job record.Ref) bool { return s.claims.isErased(job) }

// EraseOnProviders tells a job's providers to delete its data, and deletes what their lost attempts left on this
// gateway. It returns the providers that did not confirm, and the bytes that it freed.
func (s *Service) EraseOnProviders(
	ctx context.Context, job record.Ref,
) (pending []record.NodeID, freed int64, _ error) {
	pending, lost, err := s.callForget(ctx, job)
	if err == nil {
		freed, err = s.blobs.Erase(lost...)
	}
	return pending, freed, err
}

// callForget calls Forget on every provider that has held a lease of the job, and returns those that failed. It
// also returns the blobs that the job's lost attempts left on this gateway.
func (s *Service) callForget(
	ctx context.Context, job record.Ref,
) (pending []record.NodeID, lost []record.Ref, _ error) {
	providers := map[record.NodeID]bool{}
	for e, err := range s.env.Ledger.Query(ctx, wire.QueryRequest{Job: job, Kind: record.TypeLease}) {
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
			rep, err := wire.Call(ctx, s.env.Open, id, wire.Forget, wire.ForgetRequest{Job: job})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				pending = append(pending, id)
			}
			lost = append(lost, s.releaseUploads(id, rep.Outputs)...)
			return nil
		})
	}
	err := calls.Wait()
	return pending, lost, err
}

// releaseUploads returns those of the blobs that a provider uploaded and no job claims, and takes them off its quota. A
// provider thus cannot have another party's data deleted by naming it.
func (s *Service) releaseUploads(provider record.NodeID, refs []record.Ref) (released []record.Ref) {
	for _, ref := range refs {
		if !s.claims.isClaimed(ref) && s.access.isCounted(provider, ref) {
			s.access.uncount(provider, record.Blob{Ref: ref})
			released = append(released, ref)
		}
	}
	return released
}

// loadTombstones marks the jobs that have a tombstone as erased, and removes the tombstones that have expired.
func (s *Service) loadTombstones() {
	if s.env.Dir == "" {
		return
	}
	files, _ := os.ReadDir(s.env.Path(erasedDir)) // The directory does not exist before the first erasure.
	for _, f := range files {
		name, expiry, _ := strings.Cut(f.Name(), "-")
		var until int64
		job, err := record.ParseRef(name)
		if _, errScan := fmt.Sscan(expiry, &until); err != nil || errScan != nil {
			continue
		}
		if record.Millis(until) >= s.env.Now() {
			s.claims.seal(job, record.Millis(until))
		} else {
			_ = os.Remove(filepath.Join(s.env.Path(erasedDir), f.Name())) // The next sweep tries again.
		}
	}
}

// unlessErased runs f, during which the job cannot be erased. It does nothing if the job has been erased.
func (s *Service) unlessErased(ctx context.Context, job record.Ref, f func(context.Context) error) error {
	done, ok := s.claims.use(job)
	if !ok {
		return nil
	}
	defer done()
	return f(ctx)
}
