package fleet

import (
	"cmp"
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A Coverage says which of the providers that could get a job have another provider that could check them.
type Coverage struct {
	Providers []Cover
	// Final is false while a gateway that has just started may not know all providers.
	Final bool
}

// A Cover describes one provider of a Coverage. The sizes are in bytes.
type Cover struct {
	Node record.NodeID
	// VRAM is the memory of the provider's largest device.
	VRAM uint64
	// CheckerVRAM is the memory of the largest device that could check the provider, or zero if there is none.
	CheckerVRAM uint64
}

// Coverage finds the checkers of the providers that fit a job, busy or not. A checker counts only if mayCheck holds
// for its node.
func (f *Service) Coverage(
	ctx context.Context, q wire.PreflightRequest, mayCheck func(record.NodeID) bool,
) (c Coverage, _ error) {
	task, err := f.quotes.quotedTask(ctx, q.Quote)
	if err != nil {
		return c, err
	}
	f.mu.Lock()
	providers, final := f.providersLocked(task)
	checkers := f.checkersLocked(task)
	f.mu.Unlock()
	checkers = slices.DeleteFunc(checkers, func(x Checker) bool { return !mayCheck(x.Key.ID()) })
	checkers = f.largestWithRoom(ctx, checkers, q)
	c.Final = final
	for id, p := range providers {
		cover := Cover{Node: id, VRAM: p.vram}
		if i := slices.IndexFunc(checkers, p.IsIndependentOf); i >= 0 {
			cover.CheckerVRAM = checkers[i].vram
		}
		c.Providers = append(c.Providers, cover)
	}
	return c, nil
}

// providersLocked returns the party and the largest memory of each provider that could run a task now or later. See
// market.Prospect for the second result.
func (f *Service) providersLocked(t market.Task) (_ map[record.NodeID]Checker, final bool) {
	prospect := f.book.ProspectFor(f.env.Now(), t)
	all := map[record.NodeID]Checker{}
	for _, id := range prospect.Nodes {
		all[id] = Checker{party: f.partyLocked(id)}
	}
	for _, o := range f.book.OffersFor(f.env.Now(), t) {
		if p, fits := all[o.Node]; fits {
			p.vram = max(p.vram, o.Device.VRAM)
			all[o.Node] = p
		}
	}
	return all, prospect.Final
}

// largestWithRoom returns the two largest mutually independent checkers whose limits allow a job's memory and inputs,
// the larger first. Two suffice, because any provider is independent of at least one of them.
func (f *Service) largestWithRoom(ctx context.Context, all []Checker, q wire.PreflightRequest) (two []Checker) {
	limits := q.Quote.Terms.Limits
	slices.SortStableFunc(all, func(a, b Checker) int { return cmp.Compare(b.vram, a.vram) })
	for i, c := range all {
		if len(two) == 2 || len(two) == 1 && !c.IsIndependentOf(two[0]) {
			continue
		}
		one := []record.NodeID{c.Key.ID()}
		if i >= maxMemoryQueries ||
			f.quotes.checkTaskMemory(ctx, one, limits.Memory) == nil && f.quotes.checkLimits(ctx, one, limits, q.Blobs) == nil {
			two = append(two, c)
		}
	}
	return two
}
