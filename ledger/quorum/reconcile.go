package quorum

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"

	"idlemesh/ledger/record"
)

// The ledger's membership entries decide who the keepers are, and the leader reconciles raft's configuration with
// them, one server at a time.

// isPeer reports whether a node may open streams to this keeper. A removed keeper may until it has been evicted,
// because raft's majority can depend on it until then. The raft instance is nil if it is not running.
func (m *Member) isPeer(r *raft.Raft, id record.NodeID) bool {
	mesh := m.cfg.current().Value
	_, ok := mesh.Keeper(id)
	if r == nil {
		return ok && m.forming.Load()
	} else if ok {
		return true
	}
	_, server := findServer(members(r), id)
	return server && slices.ContainsFunc(mesh.AllKeepers(), func(k record.Member) bool { return k.Key.ID() == id })
}

// isNewKeeper reports whether a membership change added the keeper and it has never been a raft server. Such a keeper
// joins by itself, whereas one that an operator took out of the raft group stays out.
func (m *Member) isNewKeeper(ctx context.Context, id record.NodeID) bool {
	if _, founder := m.cfg.current().Value.Founding().Keeper(id); founder {
		return false
	}
	s, err := m.stateOf(ctx, id)
	return err == nil && s.Blank
}

// isRemoved returns the ID of a raft server, and whether a membership change has removed it from the keepers.
func (m *Member) isRemoved(s raft.Server) (record.NodeID, bool) {
	n, err := parseName(string(s.ID))
	_, keeper := m.cfg.current().Value.Keeper(n.id)
	return n.id, err == nil && !keeper
}

// evict takes a removed keeper out of the raft group, unless the group cannot do without it yet.
func (m *Member) evict(ctx context.Context, id record.NodeID) {
	if err := m.Remove(ctx, id); err != nil {
		m.cfg.Log.Debug("quorum: cannot evict a removed keeper yet", "keeper", id.Short(), "err", err)
		return
	}
	m.cfg.Log.Info("quorum: evicted a removed keeper", "keeper", id.Short())
}
