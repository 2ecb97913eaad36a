package verifier

import (
	"context"
	"errors"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

func TestVerdictAtTheDeadline(t *testing.T) {
	noChecker := errors.New("no checker")
	for name, tc := range map[string]struct {
		delivered, contradicted bool
		why                     error
		want                    record.CheckResult
	}{
		"withheld":               {false, false, errUndelivered, record.CheckFailed},
		"the gateway is full":    {false, false, blob.ErrFull, record.CheckSuspect},
		"no checker":             {true, false, noChecker, record.CheckSkipped},
		"an objection stands":    {true, true, noChecker, record.CheckSuspect},
		"delivered to a standby": {true, false, errUndelivered, record.CheckSkipped},
	} {
		if got := overdueVerdict(tc.delivered, tc.contradicted, tc.why, "").Result; got != tc.want {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}

func TestSkipAtTheDeadlineKeepsItsCause(t *testing.T) {
	for last, want := range map[check.Cause]check.Cause{
		check.Undecided:  check.Undecided,
		check.Overloaded: check.TooLarge,
		"":               check.TooLarge,
	} {
		if got := overdueVerdict(true, false, errors.New("the provider is away"), last).Cause; got != want {
			t.Errorf("after a round with the cause %q, the cause is %q, want %q", last, got, want)
		}
	}
}

// Every sequence of three parts is tried, each of which passes, fails or cannot be run.
func TestPartsPassOnlyTogetherAndNoneHidesAnother(t *testing.T) {
	const passes, fails, breaks, kinds = 0, 1, 2, 3
	run := func(_ context.Context, task wire.Recomputation) (wire.Recomputed, error) {
		if task.Fuel == breaks {
			return wire.Recomputed{}, errors.New("out of memory")
		}
		return wire.Recomputed{Exit: uint32(task.Fuel)}, nil
	}
	judge := func(got wire.Recomputed) check.Verdict {
		return check.Verdict{Result: []record.CheckResult{passes: record.CheckPassed, fails: record.CheckFailed}[got.Exit]}
	}
	for n := range uint64(kinds * kinds * kinds) {
		var parts []check.Part
		var count [kinds]int
		for _, kind := range []uint64{n % kinds, n / kinds % kinds, n / kinds / kinds} {
			count[kind]++
			parts = append(parts, check.Part{Task: wire.Recomputation{Fuel: kind}, Judge: judge})
		}
		r := runParts(t.Context(), parts, run)
		if r.refutes() != (count[fails] > 0) || r.verdict.Result.Accepts() != (count[passes] == len(parts)) {
			t.Errorf("sequence %d gives %+v, %v", n, r.verdict, r.err)
		}
	}
}

func TestOnlyALeaseWhosePayIsHeldHasADeadline(t *testing.T) {
	const upgraded = 1000
	v := &Service{deadlinesSince: upgraded}
	before, after := &pendingCase{Settled: upgraded - 1}, &pendingCase{Settled: upgraded + 1}
	ordered := &pendingCase{Task: after.Task, recheck: true}
	for _, c := range []*pendingCase{before, after, ordered} {
		v.setDeadlineLocked(c)
	}
	if before.due != 0 || after.due != after.Settled+record.DeliveryPeriod {
		t.Errorf("the deadlines are %v and %v", before.due, after.due)
	}
	if ordered.due != 0 {
		t.Error("a later check would ask its provider for evidence")
	}
}
