// Package draws follows the leases that were drawn for a check. The provider of such a lease must deliver the evidence
// that the check needs. A drawn lease that stays undelivered is fined, so the node keeps what a delivery needs from the
// end of a run until the ledger shows that it owes nothing.
//
// The functions are safe for concurrent use. Their state is in package owed.
package draws

import (
	"context"
	"slices"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/owed"
	"idlemesh/mesh/wire"
)

const (
	// reviewEvery is the least interval between two ledger queries about one lease. The interval grows with the lease's
	// age.
	reviewEvery = 2 * time.Second
	// maxReviewDelay is the longest such interval, in ms.
	maxReviewDelay = 5 * 60_000
	// surveyEvery is how often a node whose leases have just ended looks for undelivered ones, in ms. It is well below
	// the time for which the table keeps an ended lease.
	surveyEvery = 3 * 60_000
	// abandonedEvery is how often a node looks for draws that their gateways have abandoned, in ms.
	abandonedEvery = 3_600_000
)

// Keep lists some data of an ended lease that could be drawn.
func Keep(e *env.Env, l *lease.Lease, data owed.Lease) {
	if l.Job.Value.Check == record.Unchecked {
		return
	}
	data.Ref, data.Job, data.Ended = l.Current().Ref(), l.Job.Ref(), e.Now()
	data.Gateways = l.Gateways()
	if err := e.Owed.Keep(data); err != nil {
		e.Log.Warn("cannot record what a lease's delivery needs", "lease", data.Ref, "err", err)
	}
}

func isUndelivered(ctx context.Context, e *env.Env, ref record.Ref) (bool, error) {
	draws, err := wire.ReadFacts[account.Draw](ctx, e.Keepers,
		wire.FactsRequest{Kind: account.FactDraw, Of: []record.Ref{ref}})
	return err == nil && draws[0].IsOpen() && !draws[0].Delivered, err
}

// OwesState reports whether the ledger lists a lease as undelivered, with a receipt for the given module. Only then may
// a request to reproduce a state bypass the owner's policy. Otherwise a gateway could run any module by calling it a
// reproduction.
func OwesState(ctx context.Context, e *env.Env, ref, module record.Ref) bool {
	if undelivered, _ := isUndelivered(ctx, e, ref); !undelivered { // The gateway asks again after a refusal.
		return false
	}
	entries, _ := e.Ledger.Entries(ctx, wire.QueryRequest{Lease: ref, Kind: record.TypeSettle, Limit: 1})
	return slices.ContainsFunc(entries, func(x record.Signed[record.Entry]) bool {
		s := x.Value.Settle
		return s != nil && s.Receipt.Value.Lease == ref && s.Receipt.Value.Module == module
	})
}

// A watcher follows the node's draws in the ledger. It is not safe for concurrent use.
type watcher struct {
	env    *env.Env
	leases *lease.Table
	freed  func() // is called when a lease has given up its room

	reviewAt map[record.Ref]record.Millis // by listed lease
}

// Watch follows the ledger until ctx is cancelled. What fails is tried again in a later round. It calls freed when a
// lease has given up its room on the disk.
func Watch(ctx context.Context, e *env.Env, leases *lease.Table, freed func()) {
	w := &watcher{env: e, leases: leases, freed: freed, reviewAt: map[record.Ref]record.Millis{}}
	surveyAt, abandonedAt := w.env.Now()+surveyEvery, w.env.Now()+surveyEvery
	for delay.Sleep(ctx, reviewEvery) {
		w.review(ctx)
		if w.env.Now() >= surveyAt {
			surveyAt = w.env.Now() + surveyEvery
			w.keepUndelivered(ctx)
		}
		if w.env.Now() >= abandonedAt {
			abandonedAt = w.env.Now() + abandonedEvery
			w.endAbandoned(ctx)
		}
	}
}

// review releases the listed leases that need no delivery.
func (w *watcher) review(ctx context.Context) {
	for _, l := range w.env.Owed.List() {
		if w.env.Now() < w.reviewAt[l.Ref] {
			continue
		}
		age := w.env.Now() - l.Ended
		w.reviewAt[l.Ref] = w.env.Now() + min(age/4, maxReviewDelay)
		if w.owesNothing(ctx, l.Ref, age > owed.MaxAge) {
			w.env.Owed.Drop(l.Ref)
			w.env.RetireSnapshots(l.Gateways, l.Snapshots) // A restart may have come in between.
			delete(w.reviewAt, l.Ref)
			w.freed()
		}
	}
}

// owesNothing reports whether a lease is known to have ended in the ledger without an undelivered draw. An expired
// lease need not have ended, because it may never have reached the ledger.
func (w *watcher) owesNothing(ctx context.Context, ref record.Ref, expired bool) bool {
	if !expired && !w.hasEntry(ctx, ref, record.TypeSettle) {
		return w.hasEntry(ctx, ref, record.TypeCut)
	}
	undelivered, err := isUndelivered(ctx, w.env, ref)
	return err == nil && !undelivered
}

func (w *watcher) hasEntry(ctx context.Context, ref record.Ref, kind record.EntryType) bool {
	entries, _ := w.env.Ledger.Entries(ctx, wire.QueryRequest{Lease: ref, Kind: kind, Limit: 1})
	return len(entries) > 0
}

// keepUndelivered keeps the outputs of recent leases that the ledger lists as undelivered. A gateway may have failed to
// store them, although their upload has succeeded.
func (w *watcher) keepUndelivered(ctx context.Context) {
	if !slices.ContainsFunc(w.leases.List(), (*lease.Lease).Ended) {
		return
	}
	draws, _ := wire.OpenDrawsOf(ctx, w.env.Keepers, w.env.ID, true)
	for _, d := range draws {
		// Most deliveries are merely in progress, and their outputs should not outlast the job's retention.
		isLate := w.env.Now() > d.Deadline-record.DeliveryPeriod+surveyEvery
		if l := w.leases.Find(d.Lease); l != nil && isLate && l.Current().Ref() == d.Lease {
			Keep(w.env, l, owed.Lease{Outputs: l.Outputs()})
		}
	}
}

// endAbandoned records the default verdict on the node's abandoned draws, which would otherwise freeze its collateral
// for ever.
func (w *watcher) endAbandoned(ctx context.Context) {
	if w.env.Post == nil {
		return
	}
	draws, _ := wire.OpenDrawsOf(ctx, w.env.Keepers, w.env.ID, false)
	for _, d := range draws {
		if !d.IsAbandoned(w.env.Now()) {
			continue
		}
		if err := w.env.Post(ctx, d.DefaultVerdict()); err != nil && ctx.Err() == nil {
			w.env.Log.Warn("cannot end a check that its gateway has abandoned", "lease", d.Lease, "err", err)
		}
	}
}
