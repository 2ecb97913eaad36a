package gateway

import (
	"time"

	"idlemesh/ledger/record"
)

// rtt returns the round-trip time to a peer in milliseconds, rounded up, or -1 if it is unknown.
func (g *Gateway) rtt(id record.NodeID) record.Millis {
	d, ok := g.cfg.RTT(id)
	if !ok {
		return -1
	}
	return record.Millis((d + time.Millisecond - 1) / time.Millisecond)
}
