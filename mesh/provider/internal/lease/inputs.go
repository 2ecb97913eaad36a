package lease

import (
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// SetInputs records which blobs the lease may share, with their sizes.
func (l *Lease) SetInputs(blobs []record.Blob) {
	sizes := map[record.Ref]int64{}
	for _, b := range slices.DeleteFunc(slices.Clone(blobs), IsSmall) {
		sizes[b.Ref] = int64(b.Size)
	}
	l.inputs.Store(&sizes)
}

// IsSmall reports whether a blob is too small to be worth a download from another provider.
func IsSmall(b record.Blob) bool { return b.Size < wire.MinSharedSize }

// Inputs returns the sizes of the input blobs that the lease may share with other providers. It returns nil until the
// job's body has been decrypted.
func (l *Lease) Inputs() map[record.Ref]int64 {
	if sizes := l.inputs.Load(); sizes != nil {
		return *sizes
	}
	return nil
}

// PeerJoined implements direct.Lease.
func (l *Lease) PeerJoined() {
	select {
	case l.peerJoined <- struct{}{}:
	default:
	}
}

// NewPeers returns a channel that signals that another provider wants the same inputs.
func (l *Lease) NewPeers() <-chan struct{} { return l.peerJoined }
