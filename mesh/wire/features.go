package wire

import (
	"context"

	"idlemesh/ledger/record"
)

// A HelloRequest asks a node which feature level it supports and, if it is a gateway, whether it can serve jobs.
type HelloRequest struct{}

// A HelloReply describes a node's release. Only a gateway sets the fields after Supports.
type HelloReply struct {
	Version  string       `cbor:"1,keyasint"`
	Supports record.Level `cbor:"2,keyasint"` // highest feature level of the node's release
	// Level is the mesh's feature level according to the ledger.
	Level record.Level `cbor:"3,keyasint,omitempty"`
	// Ready is true if the gateway is up to date with the ledger.
	Ready bool `cbor:"4,keyasint,omitempty"`
	// Down lists the gateways that this gateway finds unable to serve.
	Down []record.NodeID `cbor:"5,keyasint,omitempty"`
	// Quota is the number of bytes that the gateway stores per account.
	Quota int64 `cbor:"6,keyasint,omitempty"`
}

// Greet calls Hello on a node.
func Greet(ctx context.Context, o Opener, id record.NodeID) (HelloReply, error) {
	return Call(ctx, o, id, Hello, HelloRequest{})
}

// IsUnknownRPC reports whether a call failed because the node has no handler for the RPC. Either it runs without
// the role that serves the RPC, or the RPC is newer than its release.
func IsUnknownRPC(err error) bool { return Has(err, UnknownRPC) }

// A FeatureAdvert renews a provider's advert and states the provider's features. The features are not part of the
// signed advert, because gateways of older releases reject unknown fields.
type FeatureAdvert struct {
	Advert   record.Signed[record.Advert] `cbor:"1,keyasint"`
	Features record.Features              `cbor:"2,keyasint"`
	Supports record.Level                 `cbor:"3,keyasint"` // highest feature level of the provider's release
	// Uplinks lists the gateways that the provider is connected to, unless it connects to all. The first of them
	// forwards the advert to the gateways that are not listed.
	Uplinks []record.NodeID `cbor:"4,keyasint,omitempty"`
	// More holds the adverts of the node's other devices, which have the Seq of the first. Only AdvertiseDevices
	// carries them.
	More []record.Signed[record.Advert] `cbor:"5,keyasint,omitempty"`
}

// An AdvertReply acknowledges a FeatureAdvert.
type AdvertReply struct {
	// Interval is how long the provider may wait before it renews an unchanged advert. As with Nomad's heartbeats, it
	// grows with the number of providers, which bounds the gateway's load.
	Interval record.Millis `cbor:"1,keyasint,omitempty"`
	// MaxPrice is the mesh's maximum price in force, from which a provider derives its default floor.
	MaxPrice record.Amount `cbor:"2,keyasint,omitempty"`
}

// An advert is renewed at an interval within these bounds, and expires AdvertGrace after its renewal is due.
const (
	MinAdvertInterval record.Millis = 10_000
	MaxAdvertInterval record.Millis = 60_000
	AdvertGrace       record.Millis = 20_000
)

// A ReleasesRequest asks a gateway which feature level each of its providers supports.
type ReleasesRequest struct{}

// A NodeRelease is the highest feature level that a node's release supports.
type NodeRelease struct {
	Node     record.NodeID `cbor:"1,keyasint"`
	Supports record.Level  `cbor:"2,keyasint"`
}
