package billingtest

import (
	"context"
	"fmt"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A book is what the ledger says about a world's jobs.
type book struct {
	next       uint64    // index of the first unread entry
	changed    time.Time // when the last entry was read
	minted     record.Amount
	openJobs   map[record.Ref]bool
	leases     []*lease // oldest first
	probations int      // number of leases before the schedule began
}

type lease struct {
	record.Lease
	ref      record.Ref
	provider record.NodeID
	receipt  record.Receipt // zero unless the lease was settled
	paid     record.Amount
	check    record.Check // the last one

	settledAt, checkedAt    record.Millis
	ended, drawn, delivered bool
	isDisputed, isUpheld    bool
}

func (l *lease) awaitsVerdict() bool { return l.drawn && l.check.Result == 0 }

func (l *lease) isRefunded() bool { return l.check.Result.Refunds() || l.isUpheld }

// workBefore returns the work in the snapshot from which the lease resumed.
func (l *lease) workBefore() record.Work {
	if l.receipt.Before == nil {
		return 0
	}
	return l.receipt.Before.Work
}

func (b *book) awaitsVerdict() bool { return slices.ContainsFunc(b.leases, (*lease).awaitsVerdict) }

func (b *book) hasOpenDispute() bool {
	return slices.ContainsFunc(b.leases, func(l *lease) bool { return l.isDisputed })
}

func (b *book) lease(ref record.Ref) *lease {
	return b.leases[slices.IndexFunc(b.leases, func(l *lease) bool { return l.ref == ref })]
}

// readLedger adds the new entries to the book.
func (w *world) readLedger() error {
	if g := w.machines[theGateway]; g.isOff || g.has(disconnect) {
		return wire.Refuse(wire.Unavailable, "the gateway is away")
	}
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
	defer cancel()
	for e, err := range w.observer.Entries(ctx, wire.QueryRequest{From: w.book.next}) {
		if err != nil {
			return err
		}
		w.book.next = e.Index + 1
		w.book.changed = time.Now()
		if l := w.book.add(e.Value, e.Time); l != nil && w.hasBegun.Load() {
			w.t.Logf("%v: ledger: %v: %s", e.Time.Time().Sub(w.began), e.Value.Kind, w.describe(l))
		}
	}
	return nil
}

func (w *world) describe(l *lease) string {
	text := fmt.Sprintf("task %d.%d on %v", l.Shard, l.Attempt, w.machineOf(l.provider))
	if r := l.receipt; r.End != 0 {
		text += fmt.Sprintf(", %v, work %v+%v, paid %v, drawn %v", r.End, l.workBefore(), r.Usage.Work, l.paid, l.drawn)
	}
	if c := l.check; c.Result != 0 {
		text += fmt.Sprintf(", %v in %d parts, checker %v", c.Result, c.Parts, w.machineOf(c.Checker))
	}
	return text
}

// add applies an entry, and returns the lease that it concerns or nil.
func (b *book) add(e record.Entry, at record.Millis) (l *lease) {
	switch e.Kind {
	case record.TypeDeposit:
		b.minted += e.Deposit.Amount
	case record.TypeJob:
		b.openJobs[e.Job.Ref()] = true
	case record.TypeClose:
		delete(b.openJobs, e.Close.Job)
	case record.TypeLease:
		l = &lease{Lease: e.Lease.Value, ref: e.Lease.Ref(), provider: e.Lease.Value.Bid.By()}
		b.leases = append(b.leases, l)
	case record.TypeCut:
		l = b.lease(e.Cut.Lease)
		l.ended = true
	case record.TypeSettle:
		l = b.lease(e.Settle.Receipt.Value.Lease)
		l.receipt, l.paid, l.drawn = e.Settle.Receipt.Value, e.Settle.Voucher.Value.Amount, e.Settle.Drawn
		l.ended, l.settledAt = true, at
		if e.Settle.Last {
			delete(b.openJobs, l.Job)
		}
	case record.TypeDelivered:
		l = b.lease(e.Delivered.Lease)
		l.delivered = true
	case record.TypeCheck:
		l = b.lease(e.Check.Lease)
		l.check, l.checkedAt = *e.Check, at
	case record.TypeChallenge:
		l = b.lease(e.Challenge.Lease)
		l.isDisputed = true
	case record.TypeResolve:
		l = b.lease(e.Resolve.Lease)
		l.isDisputed, l.isUpheld = false, e.Resolve.Verdict == record.Upheld
	}
	return l
}
