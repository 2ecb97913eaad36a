//go:build slow

package account_test

import (
	"slices"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// A modelFinding is a failed check in the reference model.
type modelFinding struct {
	accuser               int
	provider              record.NodeID
	repaid, pay, deadline int64
	testable, appealed    bool
	verdict               record.Verdict
}

func (l *modelLease) refunded() bool {
	return l.checked == record.CheckFailed || l.checked == record.CheckSuspect
}

func (l *modelLease) accused() bool { return l.finding != nil && l.finding.verdict == 0 }

func (p *refModel) freeHeld(a record.NodeID) int64   { return p.heldOf(a) - p.heldBack[a] }
func (p *refModel) freeBond(a record.NodeID) int64   { return p.bond[a] - p.bound[a] }
func (p *refModel) collateral(a record.NodeID) int64 { return p.freeHeld(a) + p.freeBond(a) }

// recentlyDrawn reports whether the lease was drawn today or yesterday.
func (p *refModel) recentlyDrawn(l *modelLease) bool { return l.drawnOn >= p.now/int64(day)-1 }

// locked reports whether an account awaits a ruling or a check.
func (p *refModel) locked(a record.NodeID) bool {
	return slices.ContainsFunc(p.findings, func(x *modelFinding) bool { return x.provider == a && x.verdict == 0 }) ||
		slices.ContainsFunc(p.drawn, func(l *modelLease) bool { return l.of == a && l.checked == 0 && p.recentlyDrawn(l) })
}

// takeUpTo lowers a debt by what is available, and returns that part.
func takeUpTo(debt *int64, available int64) int64 {
	part := min(*debt, available)
	*debt -= part
	return part
}

func (s *simulation) checkLease() (bool, error) {
	l := s.payout(func(l *modelLease) bool {
		return l.ended && l.checked == 0 && l.job.check != record.Unchecked && l.paid > 0
	})
	if l == nil {
		return false, account.ErrUnknown
	}
	j, by, checker := l.job, s.spender(l.job), -1
	c := record.Check{
		Job: j.signed.Ref(), Lease: l.signed.Ref(), Provider: id(simKeys[l.provider]), Result: record.CheckResult(s.n(8)),
	}
	if s.n(3) == 0 {
		c.Result = record.CheckFailed
	}
	if s.n(2) == 0 {
		checker = s.key()
		c.Checker = id(simKeys[checker])
	}
	rejects := c.Result >= record.CheckSuspect && c.Result <= record.CheckTainted
	c.Rerun = rejects && s.n(2) == 0 || s.n(20) == 0
	if c.Result == record.CheckFailed && s.n(2) == 0 {
		c.Fault, c.Call = 1, new(sign(simKeys[l.provider], record.KernelCall{Lease: c.Lease, Index: 1}))
	}
	named := by == j.gateway || by == j.supervisor() || j.replicated && (by == gatewayA || by == gatewayB)
	want := s.acts(by) && named && by != s.removed && j.check != record.Unchecked && l.ended && l.checked == 0 &&
		c.Result >= record.CheckPassed && c.Result <= record.CheckSkipped && checker != l.provider && (rejects || !c.Rerun)
	if want {
		s.recordCheck(l, c, by, checker)
	}
	return s.post(by, want, record.Entry{Kind: record.TypeCheck, Check: &c})
}

// recordCheck applies an accepted check. The checker is -1 if the gateway has recomputed the task itself.
func (p *refModel) recordCheck(l *modelLease, c record.Check, by, checker int) {
	j, provider := l.job, p.resolve(l.of)
	var repaid, pay int64
	l.checked = c.Result
	switch {
	case l.refunded() && (l.dispute == nil || l.dispute.ended && !l.dispute.upheld):
		repaid = p.repay(l)
	case !l.refunded() && p.recentlyDrawn(l):
		rest := min(l.withheld, p.freeHeld(provider))
		p.give(p.earned, p.resolve(l.payee), rest)
		for i := range slices.Backward(p.held[provider]) {
			d := &p.held[provider][i]
			part := takeUpTo(&rest, d.left)
			d.held, d.left = d.held-part, d.left-part
		}
	}
	to := p.payee(p.acct(by))
	if checker >= 0 {
		to = p.payee(p.acct(checker))
	}
	switch all := j.check == record.CheckAll; {
	case c.Result == record.CheckSkipped:
	case all && c.Result <= record.CheckClose && !j.closed:
		price := min(l.paid, j.left-j.bound)
		j.left -= price
		p.give(p.earned, to, price)
	case !all || checker < 0:
		pay = takeUpTo(&p.fees, l.paid)
		p.give(p.earned, to, pay)
	}
	if c.Result == record.CheckFailed {
		l.finding = &modelFinding{
			accuser: by, provider: provider, repaid: repaid, pay: l.paid + pay,
			deadline: p.now + 3*int64(day), testable: c.Call != nil,
		}
		p.findings = append(p.findings, l.finding)
	}
	if c.Rerun && !j.closed && j.done[l.shard] && j.last[l.shard] == l {
		j.done[l.shard] = false
		j.rejected[l.shard]++
	}
}

// repay refunds a lease, and returns the provider's part of the refund.
func (p *refModel) repay(l *modelLease) int64 {
	provider, payee, debt := p.resolve(l.of), p.resolve(l.payee), l.paid
	p.earned[payee] -= takeUpTo(&debt, p.earned[payee])
	held := takeUpTo(&debt, p.freeHeld(provider))
	p.lose(provider, takeUpTo(&debt, p.freeBond(provider)), held)
	repaid := l.paid - debt
	if debt > 0 && l.drawnOn > 0 {
		fee := l.paid * p.params.fee / 1e6
		reward := fee * p.params.uptime / 1e6
		kept := reward - takeUpTo(&p.rebates[l.provider].accrued, reward)
		p.fees -= takeUpTo(&debt, min(fee-kept, p.fees))
	}
	p.give(p.free, p.acct(l.job.tenant), l.paid-debt)
	return repaid
}

func (s *simulation) appeal() (bool, error) {
	l := s.payout(func(l *modelLease) bool { return l.accused() && !l.finding.appealed })
	if l == nil {
		return false, account.ErrUnknown
	}
	by, x := l.provider, l.finding
	if s.n(6) == 0 {
		by = s.key()
	}
	want := s.acts(by) && l.accused() && s.acct(by) == x.provider && !x.appealed && s.now <= x.deadline
	if want {
		x.appealed, x.deadline = true, s.now+7*int64(day)
	}
	return s.post(by, want, record.Entry{Kind: record.TypeAppeal, Appeal: &record.Appeal{Lease: l.signed.Ref()}})
}

func (s *simulation) rule() (bool, error) {
	l := s.payout((*modelLease).accused)
	if l == nil {
		return false, account.ErrUnknown
	}
	by, x, v, agreed := s.key(), l.finding, record.Verdict(s.n(5)), s.n(2) == 0
	e := record.Entry{Kind: record.TypeRuling, Ruling: &record.Ruling{Lease: l.signed.Ref(), Verdict: v}}
	if agreed {
		e = approve(s.m, e, keeper)
	}
	want := s.acts(by) && l.accused()
	switch {
	case !want:
	case agreed:
		want = v == record.Dismissed || v == record.Upheld && x.appealed
	case v == record.Upheld && s.acct(by) == x.provider:
	case x.appealed && x.testable:
		want = v == record.Undecided && s.now > x.deadline
	default:
		want = v == record.Upheld && s.now > x.deadline
	}
	if want {
		s.endFinding(l, v)
	}
	return s.post(by, want, e)
}

func (p *refModel) endFinding(l *modelLease, v record.Verdict) {
	x := l.finding
	accuser, to := p.acct(x.accuser), p.payee(x.provider)
	x.verdict = v
	switch {
	case v == record.Upheld:
		fine := min(p.collateral(x.provider)*slashShare/1e6, 100*l.paid)
		held := min(fine, p.freeHeld(x.provider))
		p.lose(x.provider, fine-held, held)
		p.insurance += fine
	case v == record.Dismissed && accuser != to:
		debt := x.repaid + x.pay
		p.earned[accuser] -= takeUpTo(&debt, p.earned[accuser])
		p.free[accuser] -= takeUpTo(&debt, p.free[accuser])
		p.lose(accuser, takeUpTo(&debt, p.freeBond(accuser)), 0)
		debt -= takeUpTo(&p.insurance, max(debt-x.pay, 0))
		p.give(p.earned, to, x.repaid+x.pay-debt)
	}
}
