package node

import (
	"context"

	"idlemesh/mesh/wire"
)

// openPaths lets the node's roles offer direct and relayed paths between tenants and providers.
func (n *Node) openPaths() error {
	if n.gateway != nil {
		n.gateway.RegisterPaths(&n.mux, n.endpoint)
		n.gateway.RegisterPings(&n.mux, n.endpoint)
	}
	if n.provider != nil {
		n.provider.RegisterPaths(&n.mux, n.endpoint)
		n.provider.RegisterPings(&n.mux, n.endpoint)
	}
	wire.HandleStream(&n.mux, wire.Peers, n.peers)
	return nil
}

// peers lists the node's connections, except those to itself and to the caller's own command, and then the gateways
// that should be connected but are not.
func (n *Node) peers(_ context.Context, c wire.Caller, _ wire.PeersRequest, send func(wire.Peer) error) error {
	var list []wire.Peer
	for _, p := range n.endpoint.Peers() {
		if p.ID != n.ID() && (c.Addr == nil || p.Addr != c.Addr.String()) {
			list = append(list,
				wire.Peer{Node: p.ID, Path: p.Path, Addr: p.Addr, RTT: uint64(p.RTT.Microseconds()), Why: p.Why})
		}
	}
	for _, id := range n.gateways() {
		if p := n.endpoint.Path(id); p.Way == "none" && p.Node != n.ID() {
			list = append(list, wire.Peer{Node: p.Node, Path: p.Way, Why: p.Why})
		}
	}
	for _, p := range list {
		if err := send(p); err != nil {
			return err
		}
	}
	return nil
}
