package wire

import "idlemesh/ledger/record"

// A HostPoolRequest asks the provider of rank 0 to run a pool's hub, which is otherwise the gateway's task. The
// provider accepts once it has a direct link to every other rank.
//
// The stream then carries single bytes. The gateway sends PoolBegin, and later the number of each rank whose lease has
// ended. The provider sends heartbeats. The hub runs from PoolBegin until the stream ends.
type HostPoolRequest struct {
	Job   record.Ref `cbor:"1,keyasint"`
	Ranks []Route    `cbor:"2,keyasint"`
	// MaxRTT is the longest acceptable round trip of a link.
	MaxRTT record.Millis `cbor:"3,keyasint"`
}

const (
	// MaxHostedRanks is the size of the largest pool that a provider hosts, since every message crosses its uplink.
	MaxHostedRanks = 8
	// PoolBegin is the byte with which a gateway commits to a provider's hub.
	PoolBegin = 0xff
)
