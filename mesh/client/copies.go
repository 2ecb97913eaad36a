package client

import (
	"context"
	"slices"
	"strings"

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

// findMembers asks the keepers and the successors at once, and returns when one has answered or all have failed.
func (c *Client) findMembers(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	successors := c.book.Successors()
	results := make(chan error, 1+len(successors))
	go func() { results <- c.RefreshMembers(ctx) }()
	for _, id := range successors {
		go func() { results <- c.fetchMembers(ctx, id) }()
	}
	for range cap(results) {
		result := <-results
		if ctx.Err() == nil {
			err = result
		}
		if err == nil {
			cancel()
		}
	}
	return err
}
