//go:build slow

package account_test

import (
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// payout picks a lease, preferring recent leases that satisfy the predicate.
func (s *simulation) payout(fit func(*modelLease) bool) *modelLease {
	for i := len(s.leases) - 1; i >= 0 && s.n(10) > 0; i-- {
		if fit(s.leases[i]) {
			return s.leases[i]
		}
	}
	return s.pick()
}

func (s *simulation) challenge() (bool, error) {
	l := s.payout(func(l *modelLease) bool { return l.contest >= s.now && l.dispute == nil })
	if l == nil {
		return false, account.ErrUnknown
	}
	by, wait := s.spender(l.job), int64(3_600_000)*int64(s.n(171))
	d := &modelDispute{
		by: s.acct(by), deposit: max(l.paid, leastDeposit), provider: s.resolve(l.of), payee: s.resolve(l.payee),
		deadline: s.now + wait,
	}
	left := l.paid
	take := func(there int64) int64 {
		part := min(left, there)
		left -= part
		return part
	}
	d.held = take(s.heldOf(d.provider) - s.heldBack[d.provider])
	d.earned = take(s.earned[d.payee])
	free := s.bond[d.provider] - s.bound[d.provider]
	d.bond = take(free)
	d.fine = min((free-d.bond)*slashShare/1e6, l.paid)
	mine := s.payee(d.by)
	want := s.acts(by) && s.spends(l.job, by) && l.contest > 0 && s.now <= l.contest && l.dispute == nil &&
		!l.refunded() && wait >= 3_600_000 && wait <= 7*int64(day) &&
		mine != s.payee(d.provider) && mine != d.payee && s.free[d.by] >= d.deposit
	if want {
		l.dispute = d
		s.free[d.by] -= d.deposit
		s.earned[d.payee] -= d.earned
		s.freeze(d, 1)
	}
	return s.post(by, want, record.Entry{
		Kind: record.TypeChallenge, Challenge: &record.Challenge{
			Lease: l.signed.Ref(), Deadline: record.Millis(d.deadline),
		},
	})
}

// freeze adds (sign 1) or removes (sign -1) the dispute's frozen amounts in the reference model.
func (s *simulation) freeze(d *modelDispute, sign int64) {
	s.heldBack[d.provider] += sign * d.held
	s.bound[d.provider] += sign * (d.bond + d.fine)
	s.due[d.provider] += sign * (d.held + d.bond + d.fine)
	s.due[d.payee] += sign * d.earned
	s.due[d.by] += sign * d.deposit
}

func (s *simulation) answer() (bool, error) {
	l := s.payout(func(l *modelLease) bool { return l.dispute != nil && !l.dispute.answered && !l.dispute.ended })
	if l == nil {
		return false, account.ErrUnknown
	}
	by, d := l.provider, l.dispute
	if s.n(6) == 0 {
		by = s.key()
	}
	want := s.acts(by) && s.acct(by) == s.resolve(l.of) && d != nil && !d.answered && !d.ended && s.now <= d.deadline
	if want {
		d.answered, d.deadline = true, s.now+7*int64(day)
	}
	return s.post(by, want, record.Entry{
		Kind: record.TypeAnswer, Answer: &record.Answer{Lease: l.signed.Ref(), Opening: record.Ref{1}},
	})
}

func (s *simulation) resolveDispute() (bool, error) {
	l := s.payout(func(l *modelLease) bool {
		return l.dispute != nil && !l.dispute.ended && (l.dispute.answered || s.now > l.dispute.deadline)
	})
	if l == nil {
		return false, account.ErrUnknown
	}
	by, d, v, agreed := s.key(), l.dispute, record.Verdict(s.n(5)), s.n(2) == 0
	e := record.Entry{Kind: record.TypeResolve, Resolve: &record.Resolve{Lease: l.signed.Ref(), Verdict: v}}
	if agreed {
		e = approve(s.m, e, keeper)
	}
	want := s.acts(by) && d != nil && !d.ended
	switch {
	case !want:
	case agreed:
		want = d.answered && (v == record.Upheld || v == record.Dismissed)
	case d.answered:
		want = v == record.Undecided && s.now > d.deadline
	default:
		want = v == record.Upheld && s.now > d.deadline
	}
	if want {
		s.endDispute(l, v)
	}
	return s.post(by, want, e)
}

// endDispute releases the frozen amounts in the reference model and moves them according to the verdict.
func (s *simulation) endDispute(l *modelLease, v record.Verdict) {
	d := l.dispute
	d.ended, d.upheld = true, v == record.Upheld
	s.freeze(d, -1)
	if v != record.Upheld {
		s.earned[d.payee] += d.earned
		if v == record.Dismissed {
			s.give(s.earned, d.payee, d.deposit)
		} else {
			s.free[d.by] += d.deposit
		}
		if x := l.finding; l.refunded() && (x == nil || x.verdict != record.Dismissed) {
			s.earned[d.payee] -= d.earned
			s.lose(d.provider, d.bond, d.held)
			s.give(s.free, s.acct(l.job.tenant), d.held+d.earned+d.bond)
			if x != nil {
				x.repaid = d.held + d.earned + d.bond
			}
		}
		return
	}
	s.free[d.by] += d.deposit
	s.give(s.free, s.acct(l.job.tenant), d.held+d.earned+d.bond)
	s.lose(d.provider, d.bond+d.fine, d.held)
	part := d.fine * 3 / 10
	s.give(s.earned, d.by, part)
	s.insurance += d.fine - part
}
