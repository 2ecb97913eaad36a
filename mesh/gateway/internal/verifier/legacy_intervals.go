package verifier

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/relaylog"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

// errNoEvidence means that the provider has not supplied a state, although it was able to.
var errNoEvidence = errors.New("the provider has not supplied the state that it committed to")

// checkIntervals examines a random draw of a case's intervals, and also the one at which a checker has objected.
func (v *Service) checkIntervals(ctx context.Context, c *checkCase) *recomputation {
	list := c.division.intervals
	drawn := check.DrawIntervals(list, rand.Uint64N)
	if first := c.opinions[0]; first.answered() && !first.confirms {
		ends := func(x check.Interval) bool { return x.To.Step == 0 || x.To.Step >= first.got.Trace.Steps }
		drawn = slices.Compact(slices.Sorted(slices.Values(append(drawn, slices.IndexFunc(list, ends)))))
	}
	v.standAside(c)
	own := &recomputation{partial: true}
	own.verdict, own.parts, own.err = v.examineIntervals(ctx, c, drawn)
	if errors.Is(own.err, errNoEvidence) {
		own.verdict, own.err = check.Verdict{Result: record.CheckUnproven, Why: own.err.Error()}, nil
	}
	return own
}

// examineIntervals fetches all states first, so that the provider need not stay while the gateway computes.
func (v *Service) examineIntervals(ctx context.Context, c *checkCase, drawn []int) (check.Verdict, uint32, error) {
	list, states := c.division.intervals, map[int]record.Blob{}
	for _, i := range drawn {
		state, err := v.awaitState(ctx, c, list[i])
		if err != nil && !errors.Is(err, check.ErrTooLarge) {
			return check.Verdict{}, 0, err
		}
		states[i] = state
	}
	return check.ExamineIntervals(drawn, rand.Uint64N, func(i int) (check.Verdict, error) {
		return v.checkInterval(ctx, c, list[i], states[i])
	})
}

// checkInterval recomputes an interval. The state is zero unless it has been fetched before.
func (v *Service) checkInterval(
	ctx context.Context, c *checkCase, x check.Interval, state record.Blob,
) (verdict check.Verdict, err error) {
	for ctx.Err() == nil {
		if state.Size == 0 || !v.data.Has([]record.Blob{state}) {
			if state, err = v.awaitState(ctx, c, x); err != nil {
				return verdict, err
			}
		}
		release, err := v.awaitLongSlot(ctx, c)
		if err != nil {
			return verdict, err
		}
		if x.IsFirst() || v.data.Has([]record.Blob{state}) { // It may have been evicted during the wait.
			defer release()
			return v.runner.CheckInterval(ctx, c.run, c.claim, x, state)
		}
		release()
	}
	return verdict, ctx.Err()
}

// awaitState asks the provider for a state until it arrives, or the provider has had wire.EvidencePeriod.
func (v *Service) awaitState(ctx context.Context, c *checkCase, x check.Interval) (record.Blob, error) {
	deadline := time.Now().Add(wire.EvidencePeriod)
	for pause := time.Second; ; pause = min(2*pause, wire.EvidenceRetry) {
		state, err := v.fetchState(ctx, c, x)
		if err != nil && c.messages != nil && !c.messages.IsComplete() { // The provider needs all the pool's messages.
			return state, fmt.Errorf("%w: %w", check.ErrTooLarge, relaylog.ErrIncomplete)
		}
		if err == nil || errors.Is(err, errNoEvidence) || errors.Is(err, check.ErrTooLarge) {
			return state, err
		}
		if time.Now().After(deadline) {
			return state, fmt.Errorf("%w: %w", errNoEvidence, err)
		}
		if err := v.wait(ctx, c, func() { delay.Sleep(ctx, pause) }); err != nil {
			return state, err
		}
	}
}

// fetchState makes one attempt to get the state at the beginning of an interval.
func (v *Service) fetchState(ctx context.Context, c *checkCase, x check.Interval) (record.Blob, error) {
	if x.IsFirst() {
		return c.division.origin, nil
	}
	state, err := v.requestState(ctx, c, x.From)
	switch {
	case errors.Is(err, errWrongState):
		err = errNoEvidence
	case errors.Is(err, blob.ErrFull):
		err = fmt.Errorf("%w: %w", check.ErrTooLarge, err)
	}
	return state, err
}
