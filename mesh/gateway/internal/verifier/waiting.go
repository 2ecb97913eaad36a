package verifier

import (
	"context"
	"errors"
	"time"

	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
)

// A check waits for its provider and for the gateway's CPU instead of giving up, because a check that gives up pays the
// provider. This file keeps such a check from delaying the others, and from delaying the erasure of its job.

var (
	errErased     = errors.New("the job's data has been erased")
	errOverloaded = errors.New("other checks occupy the gateway")
	errWithdrawn  = errors.New("another gateway has taken over the check")
)

// standAside lets another check start in place of one that will take long.
func (v *Service) standAside(c *checkCase) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.queue.standAside(c.pendingCase)
}

// wait calls a function that blocks. It returns an error if the check cannot go on afterwards.
func (v *Service) wait(ctx context.Context, c *checkCase, block func()) error {
	v.standAside(c)
	c.release()
	c.release = func() {}
	block()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case v.isWithdrawn(c):
		return errWithdrawn
	}
	return v.holdData(c)
}

// isWithdrawn reports whether a case has been cancelled, or has got its verdict from another gateway.
func (v *Service) isWithdrawn(c *checkCase) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.queue.pending[c.key()] != c.pendingCase
}

// holdData keeps the data of a case's job from being erased until c.release is called.
func (v *Service) holdData(c *checkCase) error {
	release, ok := v.data.Hold(c.entry.Job)
	if !ok {
		return errErased
	}
	c.release = release
	return nil
}

// awaitLongSlot waits until no other long recomputation is on the gateway's CPU, so that short ones still get their
// turn. The caller must call release unless there is an error.
func (v *Service) awaitLongSlot(ctx context.Context, c *checkCase) (release func(), _ error) {
	patience := wire.EvidencePeriod
	if c.due != 0 { // The check is tried again, and a provider may be free by then.
		patience = wire.EvidenceRetry
	}
	acquired := false
	err := v.wait(ctx, c, func() {
		select {
		case v.long <- struct{}{}:
			acquired = true
		case <-time.After(patience):
		case <-ctx.Done():
		}
	})
	switch {
	case err == nil && acquired:
		return v.releaseLongSlot, nil
	case err == nil:
		c.metObstacle = true
		return nil, errOverloaded
	case acquired:
		v.releaseLongSlot()
	}
	return nil, err
}

func (v *Service) releaseLongSlot() { <-v.long }

// causeOf returns why a task went unchecked, given the error of its recomputation.
func causeOf(err error) check.Cause {
	switch {
	case errors.Is(err, errErased):
		return check.NoData
	case errors.Is(err, errOverloaded):
		return check.Overloaded
	}
	return check.TooLarge
}
