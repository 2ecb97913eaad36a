package verifier

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

var first, second, third = record.NodeID{1}, record.NodeID{2}, record.NodeID{3}

func confirming(node record.NodeID) opinion { return opinion{node: node, confirms: true} }

// contradicting returns an opinion against the claim. Two with the same outputs agree with each other.
func contradicting(node record.NodeID, outputs byte) opinion {
	return opinion{node: node, spansLeases: true, got: wire.Recomputed{Outputs: record.Ref{outputs}}}
}

func ran(result record.CheckResult) *recomputation {
	return &recomputation{verdict: check.Verdict{Result: result}, spansLeases: true}
}

func ranParts(result record.CheckResult) *recomputation {
	return &recomputation{verdict: check.Verdict{Result: result}, partial: true}
}

func TestDecide(t *testing.T) {
	type want struct {
		next           step
		result         record.CheckResult
		pay, distrust  record.NodeID
		disputed       bool
		locate         bool
		snapshotResult record.CheckResult
	}
	const passed, near, failed = record.CheckPassed, record.CheckClose, record.CheckFailed
	const suspect, tainted, skipped = record.CheckSuspect, record.CheckTainted, record.CheckSkipped
	alone, yes, no := []opinion{{}}, []opinion{confirming(first)}, []opinion{contradicting(first, 1)}
	then := func(more ...opinion) []opinion { return slices.Concat(no, more) }
	broken := &recomputation{err: errors.New("out of memory")}
	resumed := func(again *recomputation, whole bool) facts {
		return facts{opinions: alone, own: ran(failed), resumed: true, retried: true,
			fromSnapshot: again, wholeSnapshot: whole}
	}
	for name, tc := range map[string]struct {
		facts facts
		want  want
	}{
		"a checker is sought first": {facts{}, want{next: stepAskChecker}},
		"no checker":                {facts{opinions: alone}, want{next: stepRecompute}},
		"the gateway agrees":        {facts{opinions: alone, own: ran(passed)}, want{result: passed}},
		"the gateway cannot run it": {facts{opinions: alone, own: broken}, want{result: skipped}},
		"the gateway refutes it": {facts{opinions: alone, own: ran(failed)},
			want{result: failed, disputed: true, locate: true}},
		"a checker confirms": {facts{opinions: yes}, want{result: passed, pay: first}},
		"a spot check":       {facts{opinions: yes, spotCheck: true}, want{next: stepRecompute}},
		"no spot check of large work": {facts{opinions: yes, spotCheck: true, large: true},
			want{result: passed, pay: first}},
		"a spot check cannot run": {facts{opinions: yes, spotCheck: true, own: broken},
			want{result: passed, pay: first}},
		"a spot check finds a lazy checker": {facts{opinions: yes, spotCheck: true, own: ran(failed)},
			want{result: failed, distrust: first, disputed: true, locate: true}},
		"the gateway overrules a checker": {facts{opinions: no, own: ran(passed)},
			want{result: passed, distrust: first}},
		"the gateway bears a checker out": {facts{opinions: no, own: ran(suspect)},
			want{result: suspect, pay: first, disputed: true, locate: true}},
		"a skipped run assesses no checker": {facts{opinions: no, own: ran(skipped)},
			want{result: skipped}},

		"a spot check lacks a state": {facts{opinions: yes, spotCheck: true, own: ranParts(record.CheckUnproven)},
			want{result: passed, pay: first}},
		"parts follow a missing proof": {
			facts{opinions: then(opinion{}), large: true, committed: true, referee: proofFailed},
			want{next: stepRecompute, disputed: true}},
		"a part bears a checker out": {
			facts{opinions: then(opinion{}), large: true, committed: true, referee: proofFailed, own: ranParts(failed)},
			want{result: failed, pay: first, disputed: true}},

		"a large task is refereed": {facts{opinions: no, large: true},
			want{next: stepReferee, disputed: true}},
		"so is one that cannot run": {facts{opinions: no, own: broken},
			want{next: stepReferee, disputed: true}},
		"a proof": {facts{opinions: no, large: true, referee: proofFound},
			want{result: failed, pay: first}},
		"no proof": {facts{opinions: no, large: true, referee: proofFailed},
			want{next: stepAskChecker, disputed: true}},
		"no proof and no checker": {
			facts{opinions: then(opinion{}), large: true, referee: proofFailed, own: broken},
			want{next: stepAskProvider, disputed: true}},
		"the provider repeats its result": {
			facts{opinions: then(opinion{}), large: true, referee: proofFailed, own: broken, repeated: ran(passed)},
			want{result: skipped}},
		"the provider cannot repeat it": {
			facts{opinions: then(opinion{}), large: true, referee: proofFailed, own: broken, repeated: ran(failed)},
			want{result: suspect, pay: first}},
		"the only checker clears a resumed lease": {
			facts{opinions: then(opinion{}), large: true, referee: proofFailed, resumed: true, retried: true,
				own: broken, fromSnapshot: ran(passed), wholeSnapshot: true},
			want{result: tainted, pay: first}},
		"no proof and three answers": {
			facts{opinions: then(contradicting(second, 2)), large: true, referee: proofFailed, own: broken,
				repeated: broken},
			want{result: skipped}},
		"no proof, and the second confirms": {
			facts{opinions: then(confirming(second)), large: true, referee: proofFailed},
			want{result: passed, pay: second, distrust: first}},
		"no proof, and both contradict": {
			facts{opinions: then(contradicting(second, 1)), large: true, referee: proofFailed},
			want{result: suspect, pay: second}},

		"a tolerant task is confirmed": {facts{opinions: yes, large: true, tolerant: true},
			want{result: near, pay: first}},
		"a vote needs a second": {facts{opinions: no, large: true, tolerant: true},
			want{next: stepAskChecker, disputed: true}},
		"two against": {facts{opinions: then(contradicting(second, 2)), large: true, tolerant: true},
			want{result: suspect, pay: first}},
		"two against a resumed run": {
			facts{opinions: then(contradicting(second, 2)), large: true, tolerant: true, resumed: true,
				retried: true, fromSnapshot: ran(passed)},
			want{result: tainted, pay: first}},
		"a tie needs a third": {facts{opinions: then(confirming(second)), large: true, tolerant: true},
			want{next: stepAskChecker, disputed: true}},
		"the third confirms": {
			facts{opinions: then(confirming(second), confirming(third)), large: true, tolerant: true},
			want{result: near, pay: second, distrust: first}},
		"the third contradicts": {
			facts{opinions: then(confirming(second), contradicting(third, 3)), large: true, tolerant: true},
			want{result: suspect, pay: first, distrust: second}},
		"too few for a vote": {facts{opinions: then(confirming(second), opinion{}), large: true, tolerant: true},
			want{next: stepRecompute}},

		"a resumed run is repeated from its snapshot": {resumed(nil, true),
			want{next: stepRecomputeFromSnapshot, disputed: true}},
		"it is wrong from there too": {resumed(ran(failed), true),
			want{result: failed, disputed: true, locate: true}},
		"the snapshot was wrong": {resumed(ran(passed), true),
			want{result: tainted, disputed: true, snapshotResult: failed}},
		"several leases made the snapshot": {resumed(ran(passed), false),
			want{result: tainted, disputed: true}},
		"the run from the snapshot fails": {resumed(broken, true), want{result: skipped}},
		"the snapshot is lost": {resumed(&recomputation{err: errNoOrigin}, true),
			want{result: tainted, disputed: true}},
	} {
		d := decide(tc.facts)
		if got := (want{d.next, d.Result, d.pay, d.distrust, d.disputed, d.locate, d.snapshotResult}); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}

// Whatever the answers are, a check ends, takes no step twice, and fines no provider on the word of checkers alone.
// One checker's word does not even refund it.
func TestEveryCheckEndsWithASoundVerdict(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	flip := func() bool { return rng.IntN(2) == 0 }
	run := func() *recomputation {
		r := ran([]record.CheckResult{
			record.CheckPassed, record.CheckFailed, record.CheckSuspect, record.CheckSkipped}[rng.IntN(4)])
		r.spansLeases = flip()
		if rng.IntN(4) == 0 {
			return &recomputation{err: errors.New("out of memory")}
		}
		return r
	}
	for range 20_000 {
		f := facts{large: flip(), tolerant: flip(), resumed: flip(), retried: flip(), spotCheck: flip()}
		d := decide(f)
		for taken := map[step]int{}; d.next != stepNone; d = decide(f) {
			if taken[d.next]++; taken[d.next] > 1 && d.next != stepAskChecker || taken[d.next] > 3 {
				t.Fatalf("step %d is repeated: %+v", d.next, f)
			}
			node := record.NodeID{byte(len(f.opinions) + 1)}
			switch d.next {
			case stepAskChecker:
				answers := []opinion{{}, confirming(node), contradicting(node, 1), contradicting(node, 2)}
				f.opinions = append(f.opinions, answers[rng.IntN(len(answers))])
			case stepRecompute:
				f.own = run()
			case stepReferee:
				f.referee = []proof{proofFailed, proofFound}[rng.IntN(2)]
			case stepRecomputeFromSnapshot:
				f.fromSnapshot, f.wholeSnapshot = run(), flip()
			case stepAskProvider:
				f.repeated = run()
			}
		}
		proven := f.referee == proofFound || f.own != nil && f.own.verdict.Result == record.CheckFailed
		paysAWrongChecker := d.pay == d.distrust && d.pay != record.NodeID{}
		onOneWord := d.Result.Refunds() && !proven && !f.own.refutes() && !f.repeated.refutes() &&
			(len(f.opinions) < 2 || !f.opinions[1].answered())
		if onOneWord || d.Result == 0 || d.Result == record.CheckFailed && !proven || paysAWrongChecker {
			t.Fatalf("verdict %+v from %+v", d, f)
		}
	}
}
