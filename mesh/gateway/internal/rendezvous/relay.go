package rendezvous

import (
	"context"
	"sync"
	"time"

	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/candidate"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// These constants limit relays. A tenant that is refused one still calls its service through the gateway.
const (
	maxRelays       = 512
	maxTenantRelays = 2 * wire.MaxRoutes
	relayRate       = 32 << 20 // bytes per second and tenant, in both directions together
	relayBurst      = 4 << 20
	// relayCheck is the interval at which a relay's lease is checked. The relay also outlives the lease by this
	// long, so that the last responses arrive.
	relayCheck = 2 * time.Second
)

// relay forwards encrypted packets between a tenant and a provider for as long as their lease runs.
func (r *Service) relay(
	ctx context.Context, c wire.Caller, q wire.RelayRequest, accept wire.Accept[wire.Relayed],
) error {
	id, usage, err := r.admit(ctx, c.ID, q.Job, q.Lease)
	if err != nil {
		return err
	}
	if !r.addRelays(usage, 1) {
		return &wire.Error{Code: wire.Unavailable, Text: "relay: too many open relays", Next: "try again"}
	}
	defer r.addRelays(usage, -1)
	relayed := wire.Relayed{
		Lease: q.Lease, Why: whyRelayed(candidate.PeerAt(c.Addr), candidate.PeerAt(r.endpoint.RemoteAddr(id))),
	}
	short, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	_, provider, err := wire.Upgrade(short, r.env.Open, id, wire.AcceptRelay, relayed)
	if err != nil {
		return err
	}
	defer provider.Close()
	tenant, err := accept(relayed)
	if err != nil {
		return err
	}
	ctx, end := context.WithCancel(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer end()
	watch.Go(func() {
		defer end()
		for running := true; delay.Sleep(ctx, relayCheck) && running; {
			_, running, _ = r.providerOf(ctx, q.Job, q.Lease)
		}
	})
	return transport.Splice(ctx, tenant, provider, func(size int) bool { return usage.bandwidth.AllowN(time.Now(), size) })
}

// addRelays changes the number of a tenant's open relays, unless the result would exceed a limit.
func (r *Service) addRelays(u *pathUsage, n int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.relays+n > maxRelays || u.relays+n > maxTenantRelays {
		return false
	}
	r.relays, u.relays = r.relays+n, u.relays+n
	return true
}

func whyRelayed(tenant, provider candidate.Peer) string {
	switch {
	case !tenant.UDP && !provider.UDP:
		return "UDP is blocked for the tenant and the provider"
	case !tenant.UDP:
		return "UDP is blocked for the tenant"
	case !provider.UDP:
		return "UDP is blocked for the provider"
	}
	return "hole punching failed: a symmetric NAT or a firewall is in the way"
}
