package fleet

import (
	"cmp"
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A Coverage says how many of the providers that could get a job have another provider that could check them.
type Coverage struct {
	Providers, Covered int
	// LargestVRAM is the memory in bytes of the largest device of those providers.
	LargestVRAM uint64
	// Final is false while a gateway that has just started may not know all providers.
	Final bool
}

// An ownedNode is a provider with its owner, which is the node itself if it has none.
type ownedNode struct{ node, owner record.NodeID }

// Coverage counts the providers that fit a job, busy or not. It selects checkers as Checkers does, among the nodes for
// which mayCheck holds.
func (f *Service) Coverage(
	ctx context.Context, q wire.PreflightRequest, mayCheck func(record.NodeID) bool,
) (c Coverage, _ error) {
	task, err := f.quotes.quotedTask(ctx, q.Quote)
	if err != nil {
		return c, err
	}
	checking := market.Task{Terms: task.Terms, Tiered: task.Tiered, Requires: record.FeatureExact}
	providers, final := f.fitting(task)
	candidates, _ := f.fitting(checking)
	candidates = slices.DeleteFunc(candidates, func(n ownedNode) bool { return n.node == f.env.ID || !mayCheck(n.node) })
	owners := f.ownersWithRoom(ctx, candidates, q)
	c = Coverage{Providers: len(providers), LargestVRAM: f.largestVRAM(task, providers), Final: final}
	for _, p := range providers {
		if slices.ContainsFunc(owners, func(owner record.NodeID) bool { return owner != p.owner }) {
			c.Covered++
		}
	}
	return c, nil
}

// fitting returns the providers that could run a task now or later. See market.Prospect for the second result.
func (f *Service) fitting(t market.Task) (list []ownedNode, final bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.book.ProspectFor(f.env.Now(), t)
	for _, id := range p.Nodes {
		list = append(list, ownedNode{id, cmp.Or(f.owners.Of(id), id)})
	}
	return list, p.Final
}

func (f *Service) largestVRAM(t market.Task, among []ownedNode) (bytes uint64) {
	listed := map[record.NodeID]bool{}
	for _, n := range among {
		listed[n.node] = true
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, o := range f.book.OffersFor(f.env.Now(), t) {
		if listed[o.Node] {
			bytes = max(bytes, o.Device.VRAM)
		}
	}
	return bytes
}

// ownersWithRoom returns up to two owners of nodes whose limits allow a job's memory and inputs. Two are enough for
// every provider to have a checker.
func (f *Service) ownersWithRoom(
	ctx context.Context, nodes []ownedNode, q wire.PreflightRequest,
) (owners []record.NodeID) {
	limits := q.Quote.Terms.Limits
	for i, n := range nodes {
		if len(owners) == 2 || slices.Contains(owners, n.owner) {
			continue
		}
		one := []record.NodeID{n.node}
		if i >= maxMemoryQueries ||
			f.quotes.checkTaskMemory(ctx, one, limits.Memory) == nil && f.quotes.checkLimits(ctx, one, limits, q.Blobs) == nil {
			owners = append(owners, n.owner)
		}
	}
	return owners
}
