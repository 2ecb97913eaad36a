package fleet

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// taskSizes returns a function that gives the size of a task with the given blobs, as a provider is told it.
func (f *Service) taskSizes(blobs []record.Blob) func(provider record.NodeID) wire.TaskSize {
	cached := f.warm.held(blobs)
	cold := wire.SizeOf(blobs, 0)
	return func(id record.NodeID) wire.TaskSize {
		if cached[id] == 0 {
			return cold
		}
		return wire.SizeOf(blobs, cached[id])
	}
}
