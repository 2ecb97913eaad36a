package provider

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh"
	"idlemesh/mesh/provider/internal/direct"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// RegisterPaths registers the RPCs with which tenants call their services over direct and relayed paths. The endpoint
// must be the one that serves m.
func (p *Provider) RegisterPaths(m *wire.Mux, e *mesh.Endpoint) {
	wire.Handle(m, wire.Proxied, p.proxied)
	direct.RegisterPaths(m, directNode{p}, direct.Config{Endpoint: e, Open: p.cfg.Open, Blobs: p.cfg.Blobs})
	p.endpoint = e
	p.uplinks.UseEndpoint(e)
}

// RegisterPings registers the RPCs with which tenants ping the provider before they have a lease. The endpoint must be
// the one that serves m.
func (p *Provider) RegisterPings(m *wire.Mux, e *mesh.Endpoint) {
	direct.RegisterPings(m, directNode{p}, direct.Config{Endpoint: e, Open: p.cfg.Open, Blobs: p.cfg.Blobs})
}

// A directNode is a provider as a direct.Node.
type directNode struct{ p *Provider }

// Lease implements direct.Node.
func (n directNode) Lease(ref record.Ref) direct.Lease {
	if l := n.p.leases.find(ref); l != nil {
		return directLease{n.p.env, l}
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
	return len(tenants) == 0 || slices.Contains(tenants, n.p.listedAs(tenants, tenant))
}

// A directLease is a lease as a direct.Lease.
type directLease struct {
	env *env
	l   *lease
}

// Ref implements direct.Lease.
func (d directLease) Ref() record.Ref { return d.l.signed.Ref() }

// IsParty implements direct.Lease.
func (d directLease) IsParty(peer record.NodeID) bool { return isParty(peer, d.l.job, d.l.signed) }

// Done implements direct.Lease.
func (d directLease) Done() <-chan struct{} { return d.l.finish }

// Inputs implements direct.Lease.
func (d directLease) Inputs() map[record.Ref]int64 { return d.l.inputSizes() }

// PeerJoined implements direct.Lease.
func (d directLease) PeerJoined() {
	select {
	case d.l.peerJoined <- struct{}{}:
	default:
	}
}

// CountWaiting implements direct.Lease.
func (d directLease) CountWaiting(change int32) int32 { return d.l.waiting.Add(change) }

// Requests implements direct.Lease.
func (d directLease) Requests() chan<- sandbox.Request { return d.l.requests }

// NewRequest implements direct.Lease.
func (d directLease) NewRequest(data, signature []byte) (sandbox.Request, direct.Response, error) {
	if err := d.l.acceptRequest(data, signature); err != nil {
		return sandbox.Request{}, nil, err
	}
	request, answer := d.l.newRequest(data, signature)
	return request, directResponse{d.env, answer}, nil
}

// A directResponse is a response as a direct.Response.
type directResponse struct {
	env *env
	r   *response
}

// Data implements direct.Response.
func (d directResponse) Data() <-chan []byte { return d.r.data }

// Sign implements direct.Response.
func (d directResponse) Sign(wanted bool) (*record.Signed[record.Delivery], error) {
	return d.env.signDelivery(d.r, wanted)
}
