package fleet

import (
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
		case supports < record.LevelState, f.env.Level() < record.LevelState && len(f.routes.proxiesFor(id)) > 0:
			return wire.TaskSize{}
		case cached[id] == 0:
			return cold
		}
		return wire.SizeOf(blobs, cached[id])
	}
}
