package provider

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
)

// resolveTenant handles a key that a policy's list of allowed tenants lacks. It looks up the key's aliases in the
// ledger, because the list may name the same account by another ID.
func (p *Provider) resolveTenant(ctx context.Context, key record.NodeID) {
	p.aliases.Resolve(ctx, key, p.listsWithout(key))
}

// listsWithout returns all entries of those lists of allowed tenants, the node's and each device's, that lack the key.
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
