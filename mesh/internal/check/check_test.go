package check

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

func TestJudge(t *testing.T) {
	type change = func(*Claim, *wire.Recomputed)
	wrong := func(c *Claim, _ *wire.Recomputed) { c.Trace.Chain[0]++ }
	inexact := func(c *Claim, got *wire.Recomputed) {
		c.Receipt.Device.Backend, c.Trace.Tolerant, got.Trace.Tolerant, got.Trace.Samples = "opencl", true, true, 10
	}
	cancelled := func(c *Claim, _ *wire.Recomputed) {
		c.Receipt.End, c.Trace.Cut, c.Outputs = record.Cancelled, true, record.Ref{9}
	}
	resumed := func(c *Claim, _ *wire.Recomputed) { c.Receipt.Before = &record.Usage{Work: 5e8} }
	stepped := func(_ *Claim, got *wire.Recomputed) { got.Trace.Stepped = true }
	restored := func(_ *Claim, got *wire.Recomputed) { got.Trace.Restored = true }
	short := func(c *Claim, _ *wire.Recomputed) { c.Trace.Constrained = true }
	otherRelease := func(c *Claim, _ *wire.Recomputed) { c.Receipt.Ran = "other" }
	overbills := func(c *Claim, _ *wire.Recomputed) { c.Receipt.Usage.Work *= 2 }
	long := func(c *Claim, _ *wire.Recomputed) { c.Trace.Cut, c.Trace.Events.Size = true, trace.Max }
	filled := func(_ *Claim, got *wire.Recomputed) { got.Trace.Size = trace.Max }
	for name, tc := range map[string]struct {
		changes []change
		want    record.CheckResult
	}{
		"honest":                    {nil, record.CheckPassed},
		"wrong intermediate result": {[]change{wrong}, record.CheckFailed},
		"wrong output":              {[]change{func(c *Claim, _ *wire.Recomputed) { c.Outputs[0]++ }}, record.CheckFailed},
		"wrong exit code": {
			[]change{func(c *Claim, _ *wire.Recomputed) { c.Receipt.Exit = 1 }}, record.CheckFailed,
		},
		"inflated bill": {[]change{overbills}, record.CheckFailed},
		"inflated rent": {[]change{func(c *Claim, _ *wire.Recomputed) {
			c.Receipt.Usage = c.Receipt.Usage.WithRent(1e6, 60_000)
		}}, record.CheckFailed},
		"cancelled":              {[]change{cancelled}, record.CheckPassed},
		"cancelled and wrong":    {[]change{cancelled, wrong}, record.CheckFailed},
		"cancelled and inflated": {[]change{cancelled, overbills}, record.CheckFailed},
		"a cut trace hides no output": {[]change{cancelled, func(c *Claim, _ *wire.Recomputed) {
			c.Receipt.End = record.Exited
		}}, record.CheckFailed},
		"full trace":   {[]change{long, filled}, record.CheckSkipped},
		"padded trace": {[]change{long, overbills}, record.CheckFailed},
		"an inexact service works on after its trace is full": {
			[]change{inexact, cancelled, long, filled, overbills}, record.CheckSkipped,
		},
		"bills the work before its snapshot": {[]change{resumed, stepped}, record.CheckFailed},
		"resumed from a checkpoint":          {[]change{resumed, restored}, record.CheckPassed},
		"invented a checkpoint":              {[]change{restored}, record.CheckFailed},
		"inexact":                            {[]change{inexact}, record.CheckClose},
		"inexact and far off": {[]change{inexact, func(_ *Claim, got *wire.Recomputed) {
			got.Trace.Outliers = 6
		}}, record.CheckSuspect},
		"a CPU poses as inexact": {[]change{inexact, func(c *Claim, _ *wire.Recomputed) {
			c.Receipt.Device.Backend = "cpu"
		}}, record.CheckFailed},
		"short of memory and different": {[]change{short, wrong}, record.CheckSuspect},
		"the checker is short of memory": {[]change{wrong, func(_ *Claim, got *wire.Recomputed) {
			got.Trace.Constrained = true
		}}, record.CheckSkipped},
		"another release":           {[]change{otherRelease}, record.CheckPassed},
		"another release and wrong": {[]change{otherRelease, wrong}, record.CheckFailed},
		"another release hides no output": {[]change{otherRelease, func(c *Claim, _ *wire.Recomputed) {
			c.Outputs[0]++
		}}, record.CheckFailed},
		"another release raises no bill": {[]change{otherRelease, func(c *Claim, _ *wire.Recomputed) {
			c.Receipt.Usage.Work += 3
		}}, record.CheckFailed},
		"out of memory, says the provider": {[]change{short, func(c *Claim, _ *wire.Recomputed) {
			c.Receipt.End = record.OverLimit
		}}, record.CheckUnproven},
	} {
		c := Claim{Trace: record.Trace{Steps: 3, Calls: 5, Chain: record.Ref{1}}, Outputs: record.Ref{2}}
		c.Receipt.End, c.Receipt.Device.Backend, c.Receipt.Usage.Work = record.Exited, "cpu", 1e9
		got := wire.Recomputed{
			Trace: trace.State{Steps: 3, Calls: 5, Chain: record.Ref{1}}, End: record.Exited,
			Work: 1e9, Outputs: record.Ref{2},
		}
		for _, change := range tc.changes {
			change(&c, &got)
		}
		if v := Judge(c, got, false); v.Result != tc.want {
			t.Errorf("%s: got %v (%s), want %v", name, v.Result, v.Why, tc.want)
		}
	}
}

func TestOlderCheckerAnswersOnlyExactClaims(t *testing.T) {
	for _, tolerant := range []bool{false, true} {
		c, got := Claim{Trace: record.Trace{Tolerant: tolerant}}, wire.Recomputed{Trace: trace.State{Tolerant: tolerant}}
		if c.Answers(got) == tolerant {
			t.Errorf("tolerant %v: Answers is %v", tolerant, c.Answers(got))
		}
	}
}

// divergingAt returns a prober whose state differs from the honest one after the given call. Zero means never.
func divergingAt(fault uint64) Prober {
	return func(_ context.Context, p trace.Probe) (got wire.Recomputed, _ error) {
		for _, call := range p.Calls {
			got.Answer.Digests = append(got.Answer.Digests, [32]byte{1})
			if fault > 0 && call >= fault {
				got.Answer.Digests[len(got.Answer.Digests)-1][0]++
			}
		}
		return got, nil
	}
}

func TestLocateFindsEveryCall(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		calls := 1 + rng.Uint64N(1<<rng.UintN(21))
		fault := []uint64{0, 1, calls, 1 + rng.Uint64N(calls)}[rng.IntN(4)]
		f, err := Locate(t.Context(), calls, divergingAt(fault), divergingAt(0))
		if err != nil || f.Index != fault || f.Rounds > 6 {
			t.Fatalf("call %d of %d: %+v, %v", fault, calls, f, err)
		}
	}
}

func TestLocateSurvivesAnUncooperativeProvider(t *testing.T) {
	for _, err := range []error{errors.New("offline"), nil} {
		silent := func(context.Context, trace.Probe) (wire.Recomputed, error) { return wire.Recomputed{}, err }
		if f, err := Locate(t.Context(), 100, silent, divergingAt(0)); err == nil || f.Index != 0 || f.Call != nil {
			t.Errorf("%+v, %v", f, err)
		}
	}
}
