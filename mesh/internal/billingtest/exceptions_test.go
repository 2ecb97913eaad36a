package billingtest

import (
	"slices"

	"idlemesh/ledger/record"
)

// This file holds the conditions under which an invariant does not apply to a lease.

// excuseAs notes that a lease falls under an exception to an invariant. A run counts these.
func (w *world) excuseAs(why string) { w.excused = append(w.excused, why) }

// hasCapableChecker reports whether a machine other than its provider could recompute a lease.
func (w *world) hasCapableChecker(l *lease) bool {
	return w.gateway != small || w.checker && l.provider != w.machines[theOther].Key.ID()
}

// mayHaveLostMessages reports whether the gateway has crashed, or its disk has failed. Nobody can recompute a rank
// without the messages that the gateway has relayed to it.
func (w *world) mayHaveLostMessages() bool {
	disk := site{w.machines[theGateway], diskWrite}
	return slices.ContainsFunc(w.firings(), func(f firing) bool {
		return f.fault != "" && f.site == disk || f.target == theGateway && (f.action == fillDisk || f.action == crash)
	})
}

// hasLostRankWithUnknownInput reports whether a pool has lost a rank, and a message to a rank may have gone unanswered.
// Nobody can tell then what the lost rank should have sent, so the other ranks count as unchecked although their own
// recomputations agree.
func (w *world) hasLostRankWithUnknownInput() bool {
	isLost := func(l *lease) bool { return !l.receipt.End.Paid() }
	breaksRelay := func(f firing) bool {
		return f.fault != "" && f.verb == "serve" || f.target == theGateway && f.action == switchOff
	}
	return w.kind == pooled && slices.ContainsFunc(w.book.leases, isLost) && slices.ContainsFunc(w.firings(), breaksRelay)
}

// hasOnlyACheatAsChecker reports whether a lease is its provider's word against a cheat's, with nobody to decide.
func (w *world) hasOnlyACheatAsChecker(l *lease) bool {
	return w.bonded && w.cheats() && !w.hasCapableChecker(l)
}

// forfeits reports whether a lease's provider has left for good without delivering it.
func (w *world) forfeits(l *lease) bool {
	return w.machineOf(l.provider).hasLeft && l.drawn && !l.delivered && l.check.Result.Refunds() &&
		l.checkedAt >= l.settledAt+record.Span(30*day)
}
