package provider

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/direct"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// RegisterPaths registers the RPCs with which tenants call their services over direct and relayed paths. The endpoint
// must be the one that serves m.
func (p *Provider) RegisterPaths(m *wire.Mux, e *transport.Endpoint) {
	wire.Handle(m, wire.Proxied, p.proxied)
	direct.RegisterPaths(m, directNode{p}, direct.Config{Endpoint: e, Open: p.cfg.Open, Blobs: p.cfg.Blobs})
	p.env.Endpoint = e
	p.uplinks.UseEndpoint(e)
}

// RegisterPings registers the RPCs with which tenants ping the provider before they have a lease. The endpoint must be
// the one that serves m.
func (p *Provider) RegisterPings(m *wire.Mux, e *transport.Endpoint) {
	direct.RegisterPings(m, directNode{p}, direct.Config{Endpoint: e, Open: p.cfg.Open, Blobs: p.cfg.Blobs})
}

// A directNode is a provider as a direct.Node.
type directNode struct{ p *Provider }

// Lease implements direct.Node.
func (n directNode) Lease(ref record.Ref) direct.Lease {
	if l := n.p.leases.Find(ref); l != nil {
		return l
	}
	return nil
}

// Go implements direct.Node.
func (n directNode) Go(f func(context.Context)) bool {
	n.p.mu.Lock()
	defer n.p.mu.Unlock()
	ctx := n.p.runCtx
	if ctx == nil || n.p.closed {
		return false
	}
	n.p.runs.Go(func() { f(ctx) })
	return true
}

// Serves implements direct.Node.
func (n directNode) Serves(ctx context.Context, tenant record.NodeID) bool {
	n.p.resolveTenant(ctx, tenant)
	n.p.mu.Lock()
	defer n.p.mu.Unlock()
	tenants := n.p.policy.Tenants
	return len(tenants) == 0 || slices.Contains(tenants, n.p.aliases.ListedAs(tenants, tenant))
}
