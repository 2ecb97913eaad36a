package mesh

import (
	"context"
	"net"

	"idlemesh/ledger/record"
)

// Deprecated: Use [Endpoint.DialUnverified].
func (e *Endpoint) Meet(ctx context.Context, addr net.Addr, proto string) (record.NodeID, error) {
	return e.DialUnverified(ctx, addr, proto)
}
