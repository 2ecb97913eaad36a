package node

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	// Gateways and keepers ask the keepers for membership changes every memberPoll. The many other nodes ask the
	// gateways, and less often.
	memberPoll     = time.Second
	providerPoll   = 3 * time.Second
	largeMeshPoll  = 30 * time.Second // replaces providerPoll where a provider has uplinks
	membersTimeout = 10 * time.Second
)

// current returns the mesh with the members now in force.
func (n *Node) current() record.Mesh { return n.view.Mesh().Value }

// pollMembers asks other nodes for membership changes until ctx is cancelled. Keepers do so too, because one that was
// down during a change may not know the leader.
func (n *Node) pollMembers(ctx context.Context) error {
	for round := 0; ; round++ {
		sources, every := n.memberSources(round)
		if len(sources) == 0 { // The only keeper has every change in its own ledger.
			if !delay.Sleep(ctx, every) {
				return nil
			}
			continue
		}
		short, cancel := context.WithTimeout(ctx, membersTimeout)
		err := n.picker.Try(short, sources, func(ctx context.Context, id record.NodeID) error {
			return n.view.Fetch(ctx, n.endpoint, id)
		})
		cancel()
		if wire.Is(err, wire.Unavailable) || errors.Is(err, context.DeadlineExceeded) {
			n.findSuccessor(ctx)
		}
		if errors.Is(err, record.ErrNewer) || errors.As(err, new(*fs.PathError)) {
			n.cfg.Log.Warn("cannot update the membership chain", "err", err)
			every = time.Minute
		}
		if !delay.Sleep(ctx, every) {
			return nil
		}
	}
}

// findSuccessor looks for the chain of a restored team: in the home, where a command may have stored it, and then on
// the nodes that may keep its ledger now.
func (n *Node) findSuccessor(ctx context.Context) {
	_ = n.view.Reload() // A command reports a file that cannot be used.
	if n.mesh.Value.Params.Team {
		n.askRivals(ctx, func(ctx context.Context, id record.NodeID) { _ = n.view.Fetch(ctx, n.endpoint, id) })
	}
}

// memberSources returns the nodes to ask for membership changes, and how often to ask. The order rotates with the
// round, so that one outdated node cannot hide a change.
func (n *Node) memberSources(round int) (sources []record.NodeID, every time.Duration) {
	m, groups, every := n.current(), [][]record.NodeID{}, memberPoll
	if !n.cfg.Gateway && !n.cfg.Keeper {
		groups, every = append(groups, n.gateways()), providerPoll
	}
	if n.uplinks() != nil {
		every = largeMeshPoll
	}
	for _, ids := range append(groups, wire.IDs(m.Keepers)) {
		for i := range ids {
			if id := ids[(round+i)%len(ids)]; id != n.ID() && !slices.Contains(sources, id) {
				sources = append(sources, id)
			}
		}
	}
	return sources, every
}

// onMembers prepares the node for a new version of the members, before its roles see it.
func (n *Node) onMembers(m record.Mesh) {
	n.learnAddresses(m)
	n.cfg.Log.Info("members changed", "change", m.MemberChanges(), "gateways", len(m.Gateways),
		"keepers", len(m.Keepers))
	roles := wire.RolesIn(m, n.ID())
	if n.cfg.Gateway && roles&wire.Gateway == 0 || n.cfg.Keeper && roles&wire.Keeper == 0 {
		n.cfg.Log.Warn("this node was removed as a gateway or keeper; stop it, or restart it without that role")
	}
}

// followMembers applies the membership changes in this keeper's ledger to the view, until ctx is cancelled.
func (n *Node) followMembers(ctx context.Context) error {
	for on := true; on; on = delay.Sleep(ctx, memberPoll) { // Following ends when a copy replaces the ledger.
		for _, err := range n.ledger.Follow(ctx, ledger.Query{Kind: record.TypeMembership}) {
			if err != nil {
				break
			}
			for n.proveMembers(ctx) != nil && delay.Sleep(ctx, memberPoll) {
			}
		}
	}
	return nil
}

// proveMembers updates the view from this keeper's ledger, and builds the chain with which others verify it. That
// fails until a quorum of the new keepers has signed a tree head.
func (n *Node) proveMembers(ctx context.Context) error {
	m := n.ledger.Mesh()
	n.view.Advance(m)
	if n.view.Forks().Has(m.Value) {
		return nil
	}
	head := n.ledger.Head()
	if q := n.quorum.Load(); q != nil {
		head = q.Head(ctx)
	}
	chain, err := n.ledger.MemberChain(ctx, head)
	if chain != nil {
		err = n.view.Accept(chain)
	}
	if err == nil && !n.view.Forks().Has(m.Value) {
		err = ledger.ErrUnordered
	}
	return err
}

func (n *Node) memberChain(ctx context.Context, _ wire.Caller, q wire.MembersRequest) (wire.MembersReply, error) {
	// A keeper's reply includes every change that its tree heads depend on, if it can. Otherwise it sends what it has.
	if n.ledger != nil {
		_ = n.proveMembers(ctx)
	}
	return n.view.Reply(q), nil
}
