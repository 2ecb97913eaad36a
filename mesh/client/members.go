package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/wire"
)

// membersTTL is how long a client relies on the members without asking for membership changes.
const membersTTL = 5 * time.Second

// RefreshMembers asks the keepers for membership changes, and updates the result of Mesh. A client also does so by
// itself when it connects, and before it prepares a job or verifies a tree head.
func (c *Client) RefreshMembers(ctx context.Context) error {
	return c.keepers.Try(ctx, c.fetchMembers)
}

// MemberChain returns the chain from which the client verified the members of Mesh, for tree.OpenChain. It is nil if
// the client has seen none.
func (c *Client) MemberChain() []byte {
	chain, _ := c.picker.View.Chain()
	return chain
}

func (c *Client) fetchMembers(ctx context.Context, from record.NodeID) error {
	c.membersAt.Store(time.Now().UnixMilli())
	return c.picker.View.Fetch(ctx, c.endpoint, from)
}

// membersChanged runs a refresh and reports whether it found a change. A failed refresh leaves the known members.
func (c *Client) membersChanged(ctx context.Context, refresh func(context.Context) error) bool {
	before := c.Mesh().Value
	_ = refresh(ctx)
	return !before.Extends(c.Mesh().Value)
}

func (c *Client) membersDue() bool {
	return time.Since(time.UnixMilli(c.membersAt.Load())) >= membersTTL
}

// refreshIfDue lets a long-lived client find gateways that were added or removed.
func (c *Client) refreshIfDue(ctx context.Context) {
	if !c.membersDue() {
		return
	}
	sources := c.gateways()
	for _, id := range wire.IDs(c.Mesh().Value.Keepers) {
		if !slices.Contains(sources, id) {
			sources = append(sources, id)
		}
	}
	_ = c.picker.Try(ctx, sources, c.fetchMembers) // The request that follows reports an unreachable mesh.
}

// askMesh asks a gateway for addresses and membership changes, in one round trip.
func (c *Client) askMesh(ctx context.Context, id record.NodeID) error {
	fetched := make(chan error, 1)
	go func() { fetched <- c.fetchMembers(ctx, id) }()
	err := askAddresses(ctx, c.endpoint, id, c.Mesh().Value, c.book)
	c.noteSuccessors(ctx, id) // It must follow askAddresses, which writes the same file.
	if errors.Is(<-fetched, wire.ErrOtherFork) {
		return wire.ErrOtherFork
	}
	return err
}

// keeperHedge is how long Connect waits for a gateway before it asks the keepers whether the gateways have changed.
const keeperHedge = time.Second

// Connect chooses the nearest gateway that is up, applies the membership changes that it reports, and records the
// node addresses that it reports in Config.Book. Calling it is optional. Other calls connect on demand, starting with
// the mesh's first gateway.
func (c *Client) Connect(ctx context.Context) error {
	for {
		before := c.Mesh().Value.Gateways
		err := c.connectHedged(ctx)
		if ctx.Err() != nil || slices.Equal(before, c.Mesh().Value.Gateways) {
			return err
		}
	}
}

// connectHedged connects to a known gateway, and gives up early if the keepers report other members.
func (c *Client) connectHedged(ctx context.Context) error {
	attempt, cancel := context.WithCancel(ctx)
	done, before := make(chan struct{}), c.Mesh().Value.Gateways
	hedge := time.AfterFunc(keeperHedge, func() {
		defer close(done)
		if c.findMembers(attempt) == nil && !slices.Equal(before, c.Mesh().Value.Gateways) {
			cancel()
		}
	})
	err := c.connectGateway(attempt)
	cancel()
	if !hedge.Stop() {
		<-done
	} else if err != nil {
		_ = c.findMembers(ctx) // The gateways failed quickly, and their error is the one to report.
	}
	return err
}

// verified runs a check of the keepers' signatures. If they do not verify, the keepers may have changed, so it
// refreshes the members and checks again.
func (c *Client) verified(ctx context.Context, check func(record.Signed[record.Mesh]) error) error {
	if c.membersDue() { // A long-lived client must stop trusting removed keepers, even while all heads verify.
		_ = c.RefreshMembers(ctx)
	}
	err := check(c.Mesh())
	if errors.Is(err, tree.ErrHead) && c.membersChanged(ctx, c.RefreshMembers) {
		return check(c.Mesh())
	}
	return err
}

// NamesRemovedGateway reports whether Send failed because the job names a gateway that has left the mesh. Such a job
// was not funded, so the caller can safely prepare and send the request again.
func (c *Client) NamesRemovedGateway(ctx context.Context, s Signed, sendErr error) bool {
	if !wire.Has(sendErr, wire.NotAGateway) {
		return false
	}
	_ = c.RefreshMembers(ctx) // Without the change, the result is false and the caller reports sendErr.
	named := s.Job.Value.Gateways()
	return len(c.Mesh().Value.GatewayKeys(named)) < len(named)
}
