package wire

import "idlemesh/ledger/record"

// An AddressesRequest asks for addresses of gateways and keepers beyond those in the mesh file.
type AddressesRequest struct{}

// An AddressesReply lists the host:port addresses of each gateway and keeper, best first.
type AddressesReply struct {
	Of map[record.NodeID][]string `cbor:"1,keyasint,omitempty"`
}

// A PathsRequest asks a node how it reaches the gateways.
type PathsRequest struct{}

// A PathsReply has one path for each gateway other than the node itself.
type PathsReply struct {
	Paths []Path `cbor:"1,keyasint,omitempty"`
}

// A Path describes how a node is reached, or why it is unreachable.
type Path struct {
	Node  record.NodeID `cbor:"1,keyasint" json:"node"`
	Way   string        `cbor:"2,keyasint" json:"way"` // transport: udp, tcp or none
	Addr  string        `cbor:"3,keyasint,omitempty" json:"addr,omitempty"`
	Proxy string        `cbor:"4,keyasint,omitempty" json:"proxy,omitempty"`
	RTT   record.Millis `cbor:"5,keyasint" json:"rtt_ms"`
	Why   string        `cbor:"6,keyasint,omitempty" json:"why,omitempty"` // why the transport is not udp
}
