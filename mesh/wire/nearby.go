package wire

import (
	"context"
	"crypto/rand"
	"time"

	"idlemesh/ledger/record"
)

// These constants limit the search for nearby providers.
const (
	MaxLandmarks = 64 // gateways in a NearestRequest
	MaxNearest   = 24 // providers in a NearestReply
	PingsEach    = 3  // pings that one introduction allows
)

// A Sample is a measured round-trip time to a node.
type Sample struct {
	Node record.NodeID `cbor:"1,keyasint"`
	RTT  time.Duration `cbor:"2,keyasint"`
}

// A SamplesRequest asks a gateway for the round trips that it has measured to providers and other gateways.
type SamplesRequest struct{}

// A SamplesReply holds some of a gateway's samples.
type SamplesReply struct {
	Samples []Sample `cbor:"1,keyasint,omitempty"`
}

// A NearestRequest asks which of the providers that match a job are probably nearest to the caller.
type NearestRequest struct {
	Terms    record.Job      `cbor:"1,keyasint"`
	Gateways []Sample        `cbor:"2,keyasint,omitempty"` // the caller's round trips to the gateways
	Avoid    []record.NodeID `cbor:"3,keyasint,omitempty"` // providers to leave out
}

// A NearestReply lists first the free providers and then the busy ones, each by increasing estimate.
type NearestReply struct {
	Nodes   []NearNode    `cbor:"1,keyasint,omitempty"`
	Ceiling record.Amount `cbor:"2,keyasint"`           // highest rate that the job may pay
	Err     *Error        `cbor:"3,keyasint,omitempty"` // why no provider matches
}

// A NearNode is a provider that matches a job.
type NearNode struct {
	Node record.NodeID `cbor:"1,keyasint"`
	// Estimate is the round trip to the caller according to network coordinates. Zero means unknown.
	Estimate time.Duration `cbor:"2,keyasint,omitempty"`
	// Rate is the ask per hour of reference-GPU work, and Score adds the auction's penalty for risk.
	Rate  record.Amount `cbor:"3,keyasint,omitempty"`
	Score record.Amount `cbor:"4,keyasint,omitempty"`
	Busy  bool          `cbor:"5,keyasint,omitempty"`
}

// An IntroducePingRequest asks a gateway to let the caller ping a provider.
type IntroducePingRequest struct {
	Node  record.NodeID `cbor:"1,keyasint"`
	Token [16]byte      `cbor:"2,keyasint"` // identifies the provider's punch packets
}

// A PingRoute says where to ping a provider, or why it cannot be pinged.
type PingRoute struct {
	Addrs []string `cbor:"1,keyasint,omitempty"`
	Why   string   `cbor:"2,keyasint,omitempty"` // set if Addrs is empty
	// RTT is the round trip between the gateway and the provider. Zero means that the provider does not answer.
	RTT time.Duration `cbor:"3,keyasint,omitempty"`
}

// An AllowPingRequest asks a provider to open its NAT and firewall for a tenant, and to answer that tenant's pings.
type AllowPingRequest struct {
	Tenant record.NodeID `cbor:"1,keyasint"`
	Token  [16]byte      `cbor:"2,keyasint"`
	// Observed holds at most one address, at which the tenant completed a handshake with the gateway.
	Observed []string `cbor:"3,keyasint,omitempty"`
}

// An Echo is both a ping and its reply. The nonce is random, so a provider cannot reply before it has the ping.
type Echo struct {
	Nonce [16]byte `cbor:"1,keyasint"`
}

// MeasureRTT pings a provider once and returns the round-trip time, which is always positive.
func MeasureRTT(ctx context.Context, o Opener, id record.NodeID) (time.Duration, error) {
	var q Echo
	rand.Read(q.Nonce[:])
	begin := time.Now()
	rep, err := Call(ctx, o, id, Ping, q)
	if err != nil {
		return 0, err
	}
	if rep != q {
		return 0, Refuse(Unverified, "ping: the reply does not repeat the nonce")
	}
	return max(time.Since(begin), time.Microsecond), nil
}
