package billingtest

import (
	"slices"

	"idlemesh/ledger/record"
)

// This file holds the conditions under which an invariant does not apply to a lease.

// excuseAs notes that a lease falls under an exception to an invariant. A run counts these.
func (w *world) excuseAs(why string) { w.excused = append(w.excused, why) }

// capableCheckers counts the machines other than its provider that could recompute a lease, and are never away for
// long. A cheat's machine is not among them.
func (w *world) capableCheckers(l *lease) (n int) {
	if w.gateway != small {
		n++
	}
	for _, m := range w.providers() {
		isUnable := w.isSmall(m) || m == w.subject && (w.cheats() || w.wasSubject(l, away, offMarket, refusing))
		if m.Key.ID() != l.provider && !w.oneOwner && !isUnable {
			n++
		}
	}
	return n
}

// A condition is what a long action does to a provider.
type condition uint8

const (
	away      condition = iota + 1
	offMarket           // it goes on advertising, so a check waits for it
	refusing
)

func (a action) condition() condition {
	switch a {
	case crash, switchOff, cleanWhileOff, disconnect:
		return away
	case pause, drain, closeWindow, fillDisk:
		return offMarket
	case refuseTenant, refuseTier:
		return refusing
	}
	return 0
}

// longActions returns the subject's actions that last for days and have begun before a lease's verdict.
func (w *world) longActions(l *lease) (list []action) {
	for _, f := range w.firings() {
		if f.lasts >= forDays && (l.checkedAt == 0 || f.time <= l.checkedAt) {
			list = append(list, f.action)
		}
	}
	return list
}

// wasSubject reports whether the subject has come into one of some conditions for days, before a lease's verdict.
func (w *world) wasSubject(l *lease, conditions ...condition) bool {
	return slices.ContainsFunc(w.longActions(l), func(a action) bool { return slices.Contains(conditions, a.condition()) })
}

// isKeptFromDelivering reports whether a lease's provider has not stayed online with its device. A drain does not keep
// it from anything.
func (w *world) isKeptFromDelivering(l *lease) bool {
	keeps := func(a action) bool { return a.condition() == away || a.condition() == offMarket && a != drain }
	hasHours := len(w.subject.usual.Windows) > 0
	return l.provider == w.subject.Key.ID() && (hasHours || slices.ContainsFunc(w.longActions(l), keeps))
}

// awaitsItsOnlyChecker reports whether only the subject could check a lease, and is off the market for days.
func (w *world) awaitsItsOnlyChecker(l *lease) bool {
	return l.provider != w.subject.Key.ID() && !w.oneOwner && w.capableCheckers(l) == 0 && w.wasSubject(l, offMarket)
}

// isTie reports whether one machine has contradicted a lease's provider, and no other could decide between them.
func (w *world) isTie(l *lease) bool {
	if w.gateway != small || w.isHonest(l.provider) {
		return false
	}
	// A wrong kernel call is a proof, if its provider signs it.
	signsNone := w.overbills || w.withholds != nothing || w.wasSubject(l, away, offMarket, refusing)
	return w.capableCheckers(l) == 1 && signsNone
}

// hasLostRankWithUnknownInput reports whether a pool has lost a rank, and a message to a rank may have gone unanswered.
// Nobody can tell then what the lost rank should have sent, so the other ranks count as unchecked although their own
// recomputations agree.
func (w *world) hasLostRankWithUnknownInput() bool {
	isLost := func(l *lease) bool { return !l.receipt.End.Paid() }
	breaksRelay := func(f firing) bool {
		return f.fault != "" && f.verb == "serve" || f.target == theGateway && (f.action == switchOff || f.action == crash)
	}
	return w.kind == pooled && slices.ContainsFunc(w.book.leases, isLost) && slices.ContainsFunc(w.firings(), breaksRelay)
}

// forfeits reports whether a lease's provider has left for good without delivering it.
func (w *world) forfeits(l *lease) bool {
	return w.machineOf(l.provider).hasLeft && l.drawn && !l.delivered && l.check.Result.Refunds() &&
		l.checkedAt >= l.settledAt+record.Span(30*day)
}

// billsOnlyItsInterruptedCall reports whether a lease was interrupted in its first wrong step, and left no state from
// which another has resumed. Its trace then holds no wrong result, which threats.md lists as a gap.
func (w *world) billsOnlyItsInterruptedCall(l *lease) bool {
	resumes := func(next *lease) bool {
		return next.Job == l.Job && next.Shard == l.Shard && next.Attempt == l.Attempt+1 && next.workBefore() > l.workBefore()
	}
	own := int(l.receipt.Usage.Work / w.stepWork)
	last := int((l.workBefore() + l.receipt.Usage.Work) / w.stepWork)
	isOnlyWrongStep := own == 1 || last == w.wrongFrom
	return l.receipt.Interim() && isOnlyWrongStep && !slices.ContainsFunc(w.book.leases, resumes)
}
