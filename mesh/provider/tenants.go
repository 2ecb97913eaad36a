package provider

import (
	"context"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

const (
	// aliasTTL is how long a tenant's aliases are used before the keepers are asked again.
	aliasTTL record.Millis = 10_000
	// aliasTimeout bounds the time for which silent keepers delay a bid.
	aliasTimeout = time.Second
	// maxAliased is the number of tenants whose aliases are cached.
	maxAliased = 4096
)

// tenantAliases holds the IDs in the policies' lists of tenants that belong to the same account as one key. A job is
// signed by a key, while a policy may name the key's account or an earlier key of it.
type tenantAliases struct {
	ids    []record.NodeID
	readAt record.Millis
}

// resolveTenant looks up a key's aliases if a policy lists tenants but not that key. While the keepers do not respond,
// the last known aliases hold.
func (p *Provider) resolveTenant(ctx context.Context, key record.NodeID) {
	listed := p.listsWithout(key)
	known, ok := p.aliases.Get(key)
	if len(listed) == 0 || ok && p.now() < known.readAt+aliasTTL {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, aliasTimeout)
	defer cancel()
	accounts, err := wire.ReadAccounts(ctx, p.keepers, append(listed, key))
	if err != nil {
		p.cfg.Log.Warn("cannot look up a tenant's account for the policy", "tenant", key.Short(), "err", err)
		return
	}
	var ids []record.NodeID
	for _, id := range listed {
		if accounts[id] == accounts[key] {
			ids = append(ids, id)
		}
	}
	p.aliases.Add(key, tenantAliases{ids, p.now()})
}

// listsWithout returns the tenants of the node's and the devices' policies, except for the lists that have the key.
func (p *Provider) listsWithout(key record.NodeID) (ids []record.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	add := func(list []record.NodeID) {
		if !slices.Contains(list, key) {
			ids = append(ids, list...)
		}
	}
	add(p.policy.Tenants)
	for _, d := range p.devices {
		add(d.policy.Tenants)
	}
	return ids
}

// listedAs returns the ID under which a list of tenants has a key's account, or else the key. It uses what
// resolveTenant has found.
func (p *Provider) listedAs(list []record.NodeID, key record.NodeID) record.NodeID {
	known, _ := p.aliases.Get(key)
	for _, id := range known.ids {
		if slices.Contains(list, id) {
			return id
		}
	}
	return key
}
