package wire

import "idlemesh/ledger/record"

// Limits of a RoutesRequest and its reply.
const (
	MaxRoutes  = 32 // A service with more running tasks is called through its gateway.
	MaxSamples = 32
)

// A RoutesRequest asks which leases of a service the tenant may call without the gateway. It also reports the calls
// that the tenant made in that way since its previous request.
type RoutesRequest struct {
	Job   record.Ref `cbor:"1,keyasint"`
	Calls uint32     `cbor:"2,keyasint,omitempty"`
	// Samples holds the latencies of up to MaxSamples of these calls, in microseconds.
	Samples []uint32 `cbor:"3,keyasint,omitempty"`
}

// Object implements Owned.
func (q RoutesRequest) Object() record.Ref { return q.Job }

// A RoutesReply lists all running leases of a service, or says why its calls must go through the gateway.
type RoutesReply struct {
	Routes []Route `cbor:"1,keyasint,omitempty"`
	Why    string  `cbor:"2,keyasint,omitempty"`
}

// A Route names a running lease and its provider.
type Route struct {
	Lease record.Ref    `cbor:"1,keyasint"`
	Node  record.NodeID `cbor:"2,keyasint"`
}

// An IntroduceRequest asks a gateway to exchange candidate addresses with the provider of a running lease.
type IntroduceRequest struct {
	Job   record.Ref `cbor:"1,keyasint"`
	Lease record.Ref `cbor:"2,keyasint"`
	Token [16]byte   `cbor:"3,keyasint"`           // identifies the provider's punch packets
	Addrs []string   `cbor:"4,keyasint,omitempty"` // the tenant's own addresses, as ip:port
}

// Object implements Owned.
func (q IntroduceRequest) Object() record.Ref { return q.Job }

// A PunchRequest asks a provider to open its NAT and firewall for the tenant of a lease.
type PunchRequest struct {
	Lease record.Ref `cbor:"1,keyasint"`
	Token [16]byte   `cbor:"2,keyasint"`
	// Observed holds at most one address, at which the tenant completed a handshake with the gateway.
	Observed []string `cbor:"3,keyasint,omitempty"`
	// Claimed holds addresses that nobody has verified.
	Claimed []string `cbor:"4,keyasint,omitempty"`
	// Hub is set if the peer is not the tenant but the provider that runs the hub of the lease's pool.
	Hub *record.NodeID `cbor:"5,keyasint,omitempty"`
}

// Candidates lists the addresses at which a provider may be reachable, as ip:port.
type Candidates struct {
	Addrs []string `cbor:"1,keyasint,omitempty"`
}

// A RelayRequest asks a gateway to relay a connection to the provider of a running lease.
type RelayRequest struct {
	Job   record.Ref `cbor:"1,keyasint"`
	Lease record.Ref `cbor:"2,keyasint"`
}

// Object implements Owned.
func (q RelayRequest) Object() record.Ref { return q.Job }

// Relayed tells either end of a relay which lease it serves, and why the gateway thinks that no direct path exists.
type Relayed struct {
	Lease record.Ref `cbor:"1,keyasint"`
	Why   string     `cbor:"2,keyasint"`
}

// An InvokeRequest is a service call that runs at most once, however often and over whichever path it is sent.
//
// As in NFSv4.1 sessions, a slot carries one call at a time, and the provider caches the last reply of each slot.
type InvokeRequest struct {
	Job   record.Ref `cbor:"1,keyasint"`
	Lease record.Ref `cbor:"2,keyasint"`
	Slot  [16]byte   `cbor:"3,keyasint"` // chosen at random by the caller
	Seq   uint64     `cbor:"4,keyasint"` // increases with each call in the slot
	Data  []byte     `cbor:"5,keyasint"`
	// Repeat says that the call was sent before, and may have run.
	Repeat bool `cbor:"6,keyasint,omitempty"`
	Signed bool `cbor:"7,keyasint,omitempty"` // see ServiceRequest
	// Signature proves who has sent the request, as in TaskRequest. A call that needs one and lacks it does not run.
	Signature []byte `cbor:"8,keyasint,omitempty"`
}

// Object implements Owned.
func (q InvokeRequest) Object() record.Ref { return q.Job }

// An InvokeReply holds the outcome of a call, and the service's response if there is one.
type InvokeReply struct {
	Outcome  CallOutcome                     `cbor:"1,keyasint,omitempty"`
	Data     []byte                          `cbor:"2,keyasint,omitempty"`
	Delivery *record.Signed[record.Delivery] `cbor:"3,keyasint,omitempty"`
}

// A CallOutcome says whether a call ran.
type CallOutcome uint8

// Outcomes of a call.
const (
	CallAnswered CallOutcome = iota
	CallBusy                 // The call did not run, because the task's queue is full.
	CallNotRun               // The call did not run, because the lease has ended.
	CallUnknown              // The call may have run, and its response is lost.
)

// A PeersRequest asks a node for its connected peers.
type PeersRequest struct{}

// A Peer describes one path to a peer.
type Peer struct {
	Node record.NodeID `cbor:"1,keyasint" json:"node"`
	// Path is direct, relay, tcp or self. It is gateway for service calls that a gateway forwards one by one, and none
	// for a gateway that is not connected.
	Path string `cbor:"2,keyasint" json:"path"`
	Addr string `cbor:"3,keyasint,omitempty" json:"addr,omitempty"`
	RTT  uint64 `cbor:"4,keyasint" json:"rtt_us"` // lowest round-trip time, in microseconds
	Why  string `cbor:"5,keyasint" json:"why"`    // why this path is in use
}
