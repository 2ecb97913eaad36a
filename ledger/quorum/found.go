package quorum

import (
	"context"

	"github.com/hashicorp/raft"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

// foundCluster turns the ledger of a mesh's only keeper into a raft cluster of one, once that ledger has added a second
// keeper. The existing entries become a snapshot, so every keeper that joins gets a copy of them. The ledger's raft
// index is written last and marks the work as done, so a crash before that only repeats it.
//
// A first keeper that has lost its files must rejoin the others instead of founding a second cluster. An empty or older
// ledger lacks the change, a later backup has a raft index, and a mesh that has finished growing has a larger quorum.
func (m *Member) foundCluster() error {
	l, founders := m.cfg.Ledger, m.cfg.current().Value.Founding().Keepers
	if len(founders) != 1 || founders[0].Key.ID() != m.id || l.RaftIndex() > 0 {
		return nil
	}
	last, err := m.logs.LastIndex()
	if err != nil || last > 0 || m.snaps.index() > ledger.FirstRaftIndex || m.cfg.current().Value.Quorum > 1 {
		return err
	}
	if grown, err := addsKeeper(l, m.id); err != nil || !grown {
		return err
	}
	self := raft.Configuration{Servers: []raft.Server{{ID: m.name.server(), Address: m.name.address()}}}
	first := &snapshotMeta{Index: ledger.FirstRaftIndex, Term: 1, Config: raft.EncodeConfiguration(self),
		Since: ledger.FirstRaftIndex}
	if err := m.snaps.commit(first, first.Index); err != nil {
		return err
	}
	m.cfg.Log.Info("quorum: starting to replicate the ledger", "entries", l.Head().Size)
	return l.BeginReplication()
}

// addsKeeper reports whether the ledger's own entries since its latest restoration name a keeper other than the given
// one.
func addsKeeper(l *ledger.Ledger, only record.NodeID) (bool, error) {
	for row, err := range l.Query(context.Background(), ledger.Query{Kind: record.TypeMembership, Reverse: true}) {
		if err != nil {
			return false, err
		}
		e, err := record.OpenEntry(row.Entry)
		if err != nil || e.Value.Membership.Restores {
			return false, err
		}
		for _, k := range e.Value.Membership.Keepers {
			if k.Key.ID() != only {
				return true, nil
			}
		}
	}
	return false, nil
}
