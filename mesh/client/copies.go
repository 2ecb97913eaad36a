package client

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// LedgerCopies returns the copies of a team's ledger that the reachable keepers know, in the order of their nodes.
func (c *Client) LedgerCopies(ctx context.Context) (all []wire.LedgerCopy) {
	keepers := wire.IDs(c.Mesh().Value.Keepers)
	replies := make(chan []wire.LedgerCopy, len(keepers))
	for _, id := range keepers {
		go func() { replies <- c.askCopies(ctx, id, wire.CopiesRequest{}) }()
	}
	for range keepers {
		all = append(all, <-replies...)
	}
	slices.SortFunc(all, func(a, b wire.LedgerCopy) int {
		if order := strings.Compare(a.Report.Key.ID().String(), b.Report.Key.ID().String()); order != 0 {
			return order
		}
		return int(b.Seen - a.Seen)
	})
	all = slices.CompactFunc(all, func(a, b wire.LedgerCopy) bool { return a.Report.Key == b.Report.Key })
	return slices.DeleteFunc(all, func(x wire.LedgerCopy) bool { return slices.Contains(keepers, x.Report.Key.ID()) })
}

// askCopies returns nothing if the node is down or is no keeper.
func (c *Client) askCopies(ctx context.Context, id record.NodeID, q wire.CopiesRequest) (all []wire.LedgerCopy) {
	for x, err := range wire.Stream(ctx, c.endpoint, id, wire.Copies, q) {
		if err == nil {
			all = append(all, x)
		}
	}
	return all
}

// noteSuccessors records where to look for a team whose keepers are lost.
func (c *Client) noteSuccessors(ctx context.Context, keeper record.NodeID) {
	if !c.IsTeam() || c.book == "" {
		return
	}
	addrs := map[record.NodeID][]string{}
	for _, x := range c.askCopies(ctx, keeper, wire.CopiesRequest{OnlyOperators: true}) {
		addrs[x.Report.Key.ID()] = x.Report.Addrs
	}
	_ = c.book.AddSuccessors(addrs) // A home that is read-only still works while the keepers do.
}

// findMembers asks the keepers, and at once all nodes that may keep a team's ledger instead. It returns when a keeper
// has answered, another node has reported a change, or all have failed.
func (c *Client) findMembers(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	others := c.book.Successors()
	if set := c.picker.View.Forks(); set.HasRestoration() {
		former := set.FormerKeepers()
		c.endpoint.LearnMesh(record.Mesh{Keepers: former}, nil)
		others = append(others, wire.IDs(former)...)
	}
	var asking sync.WaitGroup
	var hasChanged atomic.Bool
	for _, id := range others {
		asking.Go(func() {
			if c.membersChanged(ctx, func(ctx context.Context) error { return c.fetchMembers(ctx, id) }) {
				hasChanged.Store(true)
				cancel()
			}
		})
	}
	if err = c.RefreshMembers(ctx); err == nil {
		cancel()
	}
	asking.Wait()
	if hasChanged.Load() {
		return nil
	}
	return err
}
