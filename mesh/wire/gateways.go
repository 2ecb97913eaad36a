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

// A ProxyRequest passes from a gateway through one of a provider's uplinks to the provider. One of the fields after
// Peer is set.
type ProxyRequest struct {
	// Peer is the provider on the way to the uplink, and the requesting gateway from there on.
	Peer    record.NodeID   `cbor:"1,keyasint"`
	Solicit *Solicitation   `cbor:"2,keyasint,omitempty"`
	Release *ReleaseRequest `cbor:"3,keyasint,omitempty"`
	// DialBack asks the provider to connect to the gateway with this ALPN protocol. The gateway cannot dial a provider
	// that is behind a NAT.
	DialBack string `cbor:"4,keyasint,omitempty"`
}

// A ProxyReply holds the provider's answer. A refusal is part of the reply, so that the gateway does not try another
// uplink.
type ProxyReply struct {
	BidReply BidReply `cbor:"1,keyasint"`
	Refusal  *Error   `cbor:"2,keyasint,omitempty"`
}

// A HandOverRequest asks a standby to adopt a job that its supervisor cannot run.
type HandOverRequest struct {
	Job record.Ref `cbor:"1,keyasint"`
}
