package record

import "fmt"

// MaxNearby is the maximum number of providers in a Nearby.
const MaxNearby = 64

// Nearby holds the round-trip times that a tenant measured to some providers before it submitted a job. It is part of
// the private Body, because it reveals where the tenant is.
type Nearby struct {
	Nodes []NodeRTT `cbor:"1,keyasint,omitempty"`
	// Max, if positive, restricts the job to the listed providers whose round trip is at most this long.
	Max Millis `cbor:"2,keyasint,omitempty"`
}

// A NodeRTT is the round-trip time to one provider, rounded up.
type NodeRTT struct {
	Node NodeID `cbor:"1,keyasint"`
	RTT  Millis `cbor:"2,keyasint"`
}

// Check returns an error if n is too long or holds a negative time. A nil Nearby is valid.
func (n *Nearby) Check() error {
	switch {
	case n == nil:
		return nil
	case len(n.Nodes) > MaxNearby:
		return fmt.Errorf("the job lists round trips to %d nodes, the limit is %d", len(n.Nodes), MaxNearby)
	case n.Max < 0 || n.Nearest() < 0:
		return fmt.Errorf("the job lists a negative round trip, %d ms", min(n.Max, n.Nearest()))
	}
	return nil
}

// RTT returns the round-trip time to a provider, or -1 if it is not listed.
func (n *Nearby) RTT(id NodeID) Millis {
	for i := range n.Nodes {
		if n.Nodes[i].Node == id {
			return n.Nodes[i].RTT
		}
	}
	return -1
}

// Nearest returns the shortest listed round trip, or zero if there is none.
func (n *Nearby) Nearest() (least Millis) {
	for i, x := range n.Nodes {
		if i == 0 || x.RTT < least {
			least = x.RTT
		}
	}
	return least
}

// Allows reports whether a provider satisfies n.Max. A nil Nearby allows every provider.
func (n *Nearby) Allows(id NodeID) bool {
	if n == nil || n.Max == 0 {
		return true
	}
	rtt := n.RTT(id)
	return rtt >= 0 && rtt <= n.Max
}
