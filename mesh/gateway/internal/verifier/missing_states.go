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

// statesExpectedBy returns the time until which a check waits for its provider's states instead of repeating the whole
// task. Waiting is worthwhile for as long as the task ran. That duration is only the provider's word, so it is capped.
func (c *checkCase) statesExpectedBy() record.Millis {
	return c.Settled + min(c.Receipt.Value.Phases.Run, record.Span(time.Hour))
}

// lacksStates reports whether the provider has failed to deliver in this round.
func (c *checkCase) lacksStates() bool { return errors.Is(c.errCollect, errUndelivered) }

// awaitsStates reports whether this round lacks states that are still expected.
func (c *checkCase) awaitsStates(now record.Millis) bool {
	return c.lacksStates() && now < c.statesExpectedBy()
}

// collectDuring wraps an executor so that it keeps asking the provider for missing states while it runs. A provider
// that comes back online can then deliver without waiting for a long run to end. If yields is set, the run is cancelled
// once the states have arrived.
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
