package executor

import (
	"context"
	"errors"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/sandbox"
)

// Only work with a receipt is paid, so an interrupted run gets an interim receipt.

// interimUpload limits the upload that precedes an interim receipt, because the task is waiting for its next provider.
// The gateway fetches whatever is missing then.
const interimUpload = 5 * time.Second

// interruption returns why a run was cancelled, other than by its tenant, and whether it gets an interim receipt.
func (ex *Executor) interruption(ctx context.Context, l *lease.Lease) (interim bool, why error) {
	_, closed := ex.host.Lifetime()
	why = lease.CancelReason(ctx)
	if ctx.Err() == nil && !closed { // The run has saved a snapshot and stopped by itself.
		why = lease.ErrPreempted
	}
	switch {
	case errors.Is(why, lease.ErrCut) || errors.Is(why, lease.ErrNotLogged):
		return false, why
	case errors.Is(why, lease.ErrShuttingDown) && !l.IsAttended(ex.env.ID) && !ex.hasServed(l): // See JournalShutdown.
		return false, why
	}
	return true, why
}

// hasServed reports whether a run has already sent responses that would go unpaid if the task restarted under the same
// lease. Such a run needs a receipt even if its gateway has shut down, and the receipt then waits in the journal.
func (ex *Executor) hasServed(l *lease.Lease) bool {
	isRemote := l.Supervisor().ID != ex.env.ID
	return l.WasCalled() && !l.Job.Value.IsDurable() && (isRemote || !l.MayRunAgain())
}

// billedUsage returns the usage that a run's receipt bills. The error interrupted says why the run ended early, or is
// nil. An interrupted run usually bills only the work up to its last snapshot.
func (r *run) billedUsage(res sandbox.Result, interrupted error) record.Usage {
	rent := r.l.Signed.Value.Rent
	u := r.ex.usageWithRent(r.l, res.Usage)
	r.mu.Lock()
	saved := r.announced
	r.mu.Unlock()
	switch {
	// A worker that is killed in its first second leaves no trace, and a bill that cannot be checked is not paid.
	case res.Trace == nil && r.l.Job.Value.Check != record.Unchecked:
		u.Work = 0
		return u.WithRent(rent, 0)
	// All work is billed if nobody will redo it. A plain service has already sent its responses, and a gateway that has
	// stopped paying cannot have received the recent snapshots.
	case interrupted == nil || saved == nil || r.isPlainService() || errors.Is(interrupted, lease.ErrUnpaidWork):
		return u
	}
	// The next provider is paid for the work after the snapshot.
	own := saved.Work
	if r.before != nil {
		own -= min(own, r.before.Work)
	}
	u.Work = min(u.Work, own)
	return u.WithRent(rent, min(res.Usage.Idle, saved.Idle))
}
