package wire

import "idlemesh/ledger/record"

// These constants limit the exchange of inputs between providers.
const (
	MaxHolders     = 8       // peers from which one lease downloads
	MaxSharedBlobs = 4096    // blobs that one lease shares with one peer
	MinSharedSize  = 4 << 20 // size in bytes below which a blob always comes from the gateway
)

// A HoldersRequest asks a gateway which other providers hold a lease on the inputs of the caller's lease.
type HoldersRequest struct {
	Job   record.Ref `cbor:"1,keyasint"`
	Lease record.Ref `cbor:"2,keyasint"`
}

// A HoldersReply lists up to MaxHolders providers. It does not name their leases, which may be other tenants'.
type HoldersReply struct {
	Nodes []record.NodeID `cbor:"1,keyasint,omitempty"`
}

// An IntroduceHolderRequest asks a gateway to let the caller download from a provider in a HoldersReply. Caller names
// the caller's own job and lease.
type IntroduceHolderRequest struct {
	Caller IntroduceRequest `cbor:"1,keyasint"`
	Holder record.NodeID    `cbor:"2,keyasint"`
}

// A ShareRequest tells a provider that a peer holds a lease on some inputs of the lease in Punch, and may read them.
type ShareRequest struct {
	Punch PunchRequest  `cbor:"1,keyasint"`
	Peer  record.NodeID `cbor:"2,keyasint"`
	Blobs []record.Ref  `cbor:"3,keyasint"`
}

// A ChunksRequest opens a chunk session of package blob with a provider.
type ChunksRequest struct {
	Blob record.Ref `cbor:"1,keyasint"`
}
