package verifier

import (
	"context"
	"errors"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// A provider's states only make a check shorter, because the gateway holds all that a run of the whole task needs. This
// file lets a check go on without them.

// statesExpectedBy returns until when a check prefers its provider's states to repeating the whole task. They are worth
// waiting for as long as that would take, but the duration is the provider's word.
func (c *checkCase) statesExpectedBy() record.Millis {
	return c.Settled + min(c.Receipt.Value.Phases.Run, record.Span(time.Hour))
}

// lacksStates reports whether the provider has failed to deliver in this round.
func (c *checkCase) lacksStates() bool { return errors.Is(c.errCollect, errUndelivered) }

// awaitsStates reports whether this round lacks states that are still expected.
func (c *checkCase) awaitsStates(now record.Millis) bool {
	return c.lacksStates() && now < c.statesExpectedBy()
}

// collectDuring returns an executor that goes on asking for missing states while it runs, so that a provider which has
// returned need not wait for a long run. With the flag, the run is given up once they are here.
func (v *Service) collectDuring(c *checkCase, run executor, yields bool) executor {
	return func(ctx context.Context, task wire.Recomputation) (got wire.Recomputed, err error) {
		if !c.lacksStates() {
			return run(ctx, task)
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var running sync.WaitGroup
		running.Go(func() {
			defer cancel()
			got, err = run(ctx, task)
		})
		for c.lacksStates() && delay.Sleep(ctx, wire.EvidenceRetry) {
			c.collected = false
			if v.collect(ctx, c) == nil && yields || errors.Is(c.errCollect, errWrongState) {
				cancel()
			}
		}
		running.Wait()
		return got, err
	}
}
