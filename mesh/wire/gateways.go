package wire

import "idlemesh/ledger/record"

// MaxUplinks is the number of gateways that a provider stays connected to.
const MaxUplinks = 3

// A GossipPacket carries one packet of the failure detector between gateways.
type GossipPacket struct {
	Data []byte `cbor:"1,keyasint"`
}

// An AdvertsRequest subscribes to the adverts that a gateway forwards to the caller.
type AdvertsRequest struct{}

// An AdvertBatch holds forwarded adverts. An empty batch is a heartbeat.
type AdvertBatch struct {
	Adverts []FeatureAdvert `cbor:"1,keyasint,omitempty"`
}

// A SummonRequest asks one of a provider's uplinks to have the provider connect to the caller.
type SummonRequest struct {
	Provider record.NodeID `cbor:"1,keyasint"`
	Protocol string        `cbor:"2,keyasint"` // ALPN name
}

// A DialBackRequest asks a provider to connect to a gateway, which cannot dial a provider behind a NAT.
type DialBackRequest struct {
	Gateway  record.NodeID `cbor:"1,keyasint"`
	Protocol string        `cbor:"2,keyasint"` // ALPN name
}
