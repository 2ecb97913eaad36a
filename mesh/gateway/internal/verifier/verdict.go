package verifier

import (
	"errors"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

// The facts of a check are all that its verdict depends on. Each step adds one answer.
type facts struct {
	large     bool // the gateway's CPU recomputes the task only as a last resort
	tolerant  bool // the provider's results are not exact, so no kernel call can prove them wrong
	resumed   bool // the receipt says that the run began from a snapshot
	retried   bool // the lease is not the task's first
	committed bool // the run can be checked between its commitments, whatever its size
	spotCheck bool // the gateway repeats the check even if a checker confirms the result

	opinions []opinion      // one for each time that a checker was sought
	own      *recomputation // the gateway's run of the whole task, or of some parts
	referee  proof
	// The gateway's run from the lease's snapshot shows whether the snapshot or the lease was wrong.
	fromSnapshot  *recomputation
	wholeSnapshot bool // a single lease did all the work in that snapshot
	// repeated is the provider's own second run, which breaks the tie between its claim and a single checker.
	repeated *recomputation
}

// An opinion is a checker's answer. It is zero if no checker answered.
type opinion struct {
	fleet.Checker
	node        record.NodeID
	got         wire.Recomputed
	took        time.Duration
	confirms    bool       // the answer agrees with the provider's claim
	parts       uint32     // see record.Check.Parts
	spansLeases bool       // see recomputation
	part        check.Part // see recomputation
}

func (o opinion) answered() bool { return o.node != record.NodeID{} }

func (o opinion) agreesWith(other opinion) bool {
	return o.got.Trace.Chain == other.got.Trace.Chain && o.got.Outputs == other.got.Outputs
}

// A recomputation is the outcome of a run of a task, or of some of its parts.
type recomputation struct {
	err         error
	verdict     check.Verdict
	got         wire.Recomputed
	spansLeases bool       // the run includes the work in any snapshot from which the lease resumed
	partial     bool       // only parts of the task were recomputed
	parts       uint32     // see record.Check.Parts
	part        check.Part // the one that the verdict is about
	timedOut    bool       // the error is that the run had too little time
}

// refutes reports whether a recomputation, which may be nil, has contradicted the claim.
func (r *recomputation) refutes() bool { return r != nil && r.err == nil && r.verdict.Result.Refunds() }

// isContradicted reports whether the gateway has refuted the claim, or two checkers have and nobody has agreed with it.
func (f facts) isContradicted() bool {
	objections := 0
	for _, o := range f.opinions {
		if o.answered() {
			objections++
		}
	}
	confirmed := slices.ContainsFunc(f.opinions, func(o opinion) bool { return o.confirms })
	accepted := f.own != nil && f.own.verdict.Result.Accepts()
	return f.own.refutes() || !confirmed && !accepted && objections > 1
}

// A proof is the outcome of a bisection between a provider and a checker.
type proof uint8

const (
	proofUntried proof = iota
	proofFailed
	proofFound // the gateway has run a kernel call that the provider signed, and got another result
)

// A step is an action that adds to the facts.
type step uint8

const (
	stepNone step = iota // the verdict is final
	stepAskChecker
	stepRecompute
	stepReferee
	stepRecomputeFromSnapshot
	stepAskProvider
)

// A decision is either the next step of a check or its verdict.
type decision struct {
	next     step
	disputed bool // the result is contradicted, so its job must stay open until the verdict is in the ledger

	check.Verdict
	parts    uint32        // see record.Check.Parts
	pay      record.NodeID // checker whose answer was borne out
	distrust record.NodeID // checker whose answer was wrong
	// The locate field is true if the gateway's own run has refuted the lease. Its provider is then suspended at once,
	// and a failed result is bisected for a proof.
	locate bool
	// The snapshotResult field is the finding against the lease that saved the snapshot, or zero.
	snapshotResult record.CheckResult
}

func verdict(result record.CheckResult, why string) decision {
	return decision{Result: result, Why: why}
}

// assess pays a checker that was right, and distrusts one that was wrong.
func (d decision) assess(checker opinion, right bool) decision {
	if right {
		d.pay = checker.node
		d.parts = max(d.parts, checker.parts)
	} else {
		d.distrust = checker.node
	}
	return d
}

// decide returns the verdict of a check, or the step that it needs next.
func decide(f facts) decision {
	if len(f.opinions) == 0 {
		return decision{next: stepAskChecker}
	}
	first := f.opinions[0]
	provable := first.answered() && !f.tolerant
	switch {
	case first.confirms && (f.large || !f.spotCheck):
		return f.confirmed().assess(first, true)
	case provable && f.large:
		return f.byProof()
	case first.answered() && f.large:
		if d, enough := f.byVote(); enough {
			return d
		}
	}
	switch {
	case f.own == nil:
		return decision{next: stepRecompute}
	case f.own.err == nil:
		return f.byOwnRun()
	case first.confirms: // The gateway may lack the memory, and then the checker's word stands.
		return f.confirmed().assess(first, true)
	case provable:
		return f.byProof()
	}
	return skip(causeOf(f.own.err), f.own.err.Error())
}

func skip(cause check.Cause, why string) decision {
	return decision{Result: record.CheckSkipped, Why: why, Cause: cause}
}

func (f facts) byOwnRun() decision {
	if f.own.partial {
		return f.byParts()
	}
	return f.byRecomputation()
}

// byParts decides a task of which the gateway has recomputed parts. A bisection would have to repeat the work before
// them.
func (f facts) byParts() decision {
	d := decision{Verdict: f.own.verdict, parts: f.own.parts, disputed: f.own.verdict.Result.Refunds()}
	first := f.opinions[0]
	switch {
	// The checker has covered the parts that the gateway could not.
	case first.confirms && (!d.Result.Rejects() || d.Result == record.CheckUnproven):
		return f.confirmed().assess(first, true)
	case first.answered() && d.Result == record.CheckFailed:
		d = d.assess(first, !first.confirms)
	}
	return f.attribute(d, f.own.spansLeases)
}

// confirmed returns the verdict on a claim that checkers have confirmed.
func (f facts) confirmed() decision {
	if f.tolerant {
		return verdict(record.CheckClose, "")
	}
	return verdict(record.CheckPassed, "")
}

// outvoted returns the verdict on a claim that two checkers contradict without a proof.
func (f facts) outvoted() decision {
	return f.attribute(verdict(record.CheckSuspect, "two checkers contradict the provider"), f.opinions[0].spansLeases)
}

// byProof decides a bit-exact task that the first checker contradicts. If bisection has proved a kernel call wrong, the
// provider is fined. Without such a proof, a second checker decides whether the tenant is refunded, or else the
// gateway's CPU, or else the provider's own second run. One checker's word alone refunds nothing.
func (f facts) byProof() decision {
	first := f.opinions[0]
	switch {
	case f.referee == proofUntried:
		return decision{next: stepReferee, disputed: true}
	case f.referee == proofFound:
		return verdict(record.CheckFailed, "a kernel call is wrong").assess(first, true)
	case len(f.opinions) == 1:
		return decision{next: stepAskChecker, disputed: true}
	}
	switch second := f.opinions[1]; {
	case second.confirms:
		return verdict(record.CheckPassed, "").assess(first, false).assess(second, true)
	case second.answered() && second.agreesWith(first):
		return f.outvoted().assess(second, true)
	case f.own == nil:
		return decision{next: stepRecompute, disputed: true}
	case f.own.err == nil:
		return f.byOwnRun()
	}
	// The checker's word is enough to clear a resumed lease, but not to blame an earlier one.
	d := f.attribute(verdict(record.CheckSuspect, "a checker contradicts the work of earlier leases"), first.spansLeases)
	if d.next != stepNone || d.Result == record.CheckTainted && f.fromSnapshot.err == nil {
		d.snapshotResult = 0
		return d.assess(first, true)
	}
	switch {
	case d.Result != record.CheckSuspect:
	case f.repeated == nil:
		return decision{next: stepAskProvider, disputed: true}
	case f.repeated.refutes():
		return verdict(record.CheckSuspect, "neither a checker nor the provider can repeat the result").assess(first, true)
	}
	return skip(check.Undecided, "a checker contradicts the provider, but has no proof, and no other checker agrees")
}

// byVote decides a tolerant task that the first checker contradicts. Two of three checkers must agree. It reports false
// if there are too few.
func (f facts) byVote() (_ decision, enough bool) {
	last := f.opinions[len(f.opinions)-1]
	switch n := len(f.opinions); {
	case n == 1 || n == 2 && last.confirms:
		return decision{next: stepAskChecker, disputed: true}, true
	case !last.answered():
		return decision{}, false
	}
	d := f.outvoted()
	if last.confirms {
		d = f.confirmed()
	}
	first, second := f.opinions[0], f.opinions[1]
	return d.assess(second, second.confirms == last.confirms).assess(first, !last.confirms), true
}

// byRecomputation decides a task that the gateway has recomputed.
func (f facts) byRecomputation() decision {
	d := decision{Verdict: f.own.verdict}
	if first := f.opinions[0]; first.answered() && d.Result != record.CheckSkipped {
		d = d.assess(first, first.confirms == d.Result.Accepts())
	}
	d.disputed = d.Result.Refunds()
	d = f.attribute(d, f.own.spansLeases)
	d.locate = d.Result.Refunds()
	return d
}

// attribute decides whose fault a refuted result is. If the run that differs spans several leases, the last is at fault
// only if its result is also wrong for the snapshot from which it resumed.
func (f facts) attribute(d decision, spansLeases bool) decision {
	switch again := f.fromSnapshot; {
	case !d.Result.Refunds() || !f.resumed || !f.retried || !spansLeases || again.refutes():
	case again == nil:
		return decision{next: stepRecomputeFromSnapshot, disputed: true}
	case again.err != nil && !errors.Is(again.err, errNoOrigin):
		return skip(check.TooLarge, again.err.Error())
	case again.verdict.Result.Accepts() && f.wholeSnapshot:
		d.snapshotResult, d.Result = d.Result, record.CheckTainted
	default:
		d.Result = record.CheckTainted
	}
	return d
}
