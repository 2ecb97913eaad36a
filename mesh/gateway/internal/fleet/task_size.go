package fleet

import (
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// taskSizes returns a function that gives the size of a task with the given blobs, as a provider is told it. The size
// is zero for a provider that could not decode it, or whose uplink may be unable to.
func (f *Service) taskSizes(blobs []record.Blob) func(provider record.NodeID) wire.TaskSize {
	cached := f.warm.held(blobs)
	cold := wire.SizeOf(blobs, 0)
	return func(id record.NodeID) wire.TaskSize {
		f.mu.Lock()
		supports := f.offers[id].supports
		f.mu.Unlock()
		switch {
		case supports < record.LevelState, f.env.Level() < record.LevelState && len(f.proxiesFor(id)) > 0:
			return wire.TaskSize{}
		case cached[id] == 0:
			return cold
		}
		return wire.SizeOf(blobs, cached[id])
	}
}

// checkLimits returns an error if each of the nodes says that its owner's limits would never allow a task.
func (f *Service) checkLimits(
	ctx context.Context, nodes []record.NodeID, limits record.Limits, blobs []record.Blob,
) *wire.Error {
	if len(nodes) == 0 || len(nodes) > maxMemoryQueries {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, BidTimeout)
	defer cancel()
	sizeFor := f.taskSizes(blobs)
	var refusal error
	for _, id := range nodes {
		_, refusal = wire.Call(ctx, f.env.Open, id, wire.Fits, wire.FitRequest{Limits: limits, Size: sizeFor(id)})
		if !wire.Is(refusal, wire.Denied) {
			return nil
		}
	}
	return &wire.Error{Code: wire.NoMatch, Text: "no provider fits: " + refusal.Error(),
		Next: "smaller inputs or outputs, or ask a provider to raise the limits in its policy"}
}
