package node

import (
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"

	"idlemesh/ledger"
	"idlemesh/ledger/quorum"
	"idlemesh/ledger/record"
	"idlemesh/mesh/keeper"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// openQuorum sets up Raft replication of the ledger between this node and the other keepers.
func (n *Node) openQuorum(c ledger.Config) (keeper.Quorum, error) {
	q, err := quorum.Open(filepath.Join(n.cfg.Dir, "quorum"), quorum.Config{
		Ledger: n.ledger, Key: n.key, Mesh: n.mesh, Members: n.view.Mesh, Heartbeat: n.cfg.Heartbeat,
		CommitTimeout: n.cfg.CommitTimeout,
		FS:            c.FS, MinFree: c.MinFree, Now: c.Now, Log: c.Log,
		Open: func(ctx context.Context, to record.NodeID) (io.ReadWriteCloser, error) {
			return n.endpoint.Open(ctx, to, transport.Raft)
		},
	})
	if err != nil {
		return nil, err
	}
	n.quorum.Store(q)
	return q, nil
}

// setUpReplication makes the keeper run Raft, now if the mesh has had several keepers, and otherwise once it adds one.
func (n *Node) setUpReplication(c ledger.Config) error {
	start := func() error {
		return n.keeper.Replicate(func() (keeper.Quorum, error) { return n.openQuorum(c) })
	}
	if n.view.Mesh().Value.Replicated() || n.ledger.Mesh().Value.Replicated() {
		if err := start(); err != nil {
			return err
		}
	}
	n.closers = append(n.closers, func() error {
		if q := n.quorum.Load(); q != nil {
			return q.Close()
		}
		return nil
	})
	n.runs = append(n.runs, func(ctx context.Context) error {
		if n.quorum.Load() == nil {
			if !n.awaitSecondKeeper(ctx) {
				return nil
			}
			if err := start(); err != nil {
				return err
			}
		}
		return n.quorum.Load().Run(ctx)
	})
	wire.HandleStream(&n.mux, wire.Quorum, n.keepers)
	wire.Handle(&n.mux, wire.Seat, n.changeMembership)
	return nil
}

// awaitSecondKeeper waits until the mesh has added a keeper. It returns false if ctx is cancelled first.
func (n *Node) awaitSecondKeeper(ctx context.Context) bool {
	for {
		changed := wire.MembersChanged(n.picker)
		if n.current().Replicated() {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

func (n *Node) protocols() []string {
	all := []string{transport.Control, transport.Blob, transport.Lane, transport.Direct}
	if n.cfg.Keeper {
		all = append(all, transport.Raft)
	}
	return all
}

func (n *Node) handlers() map[string]transport.Handler {
	all := map[string]transport.Handler{
		transport.Control: n.mux.Serve, transport.Direct: n.mux.Serve,
		transport.Blob: n.blobs.Serve, transport.Lane: n.blobs.Serve,
	}
	if n.cfg.Keeper {
		all[transport.Raft] = n.serveRaft
	}
	if intercept := n.cfg.Network.Intercept; intercept != nil {
		for protocol, handler := range all {
			all[protocol] = intercept(protocol, handler)
		}
	}
	return all
}

func (n *Node) serveRaft(ctx context.Context, from record.NodeID, s io.ReadWriteCloser) {
	if q := n.quorum.Load(); q != nil {
		q.Serve(ctx, from, s)
	} else {
		s.Close()
		n.learnMembersFrom(ctx, from, s)
	}
}

// learnMembersFrom asks a peer that has opened a Raft stream for the membership chain. A first keeper that has lost its
// home takes itself for the only one and would fork the ledger, and only the others' calls reveal them. The peer needs
// no trust, because its chain must verify.
func (n *Node) learnMembersFrom(ctx context.Context, peer record.NodeID, s io.ReadWriteCloser) {
	remote, ok := s.(interface{ RemoteAddr() net.Addr })
	if !ok || !n.askingPeer.CompareAndSwap(false, true) {
		return
	}
	defer n.askingPeer.Store(false)
	// The handler's context was cancelled when the stream was closed, so the request needs one of its own.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), membersTimeout)
	defer cancel()
	// An open connection comes first, because a peer that calls over TCP does not listen at its source address.
	if n.view.Fetch(ctx, n.endpoint, peer) == nil {
		return
	}
	if link, err := n.endpoint.DialAt(ctx, peer, transport.Host(remote.RemoteAddr().String())); err == nil {
		defer link.Close()
		_ = n.view.Fetch(ctx, link, peer) // After a failure, the peer's next Raft stream causes a retry.
	}
}

func (n *Node) keepers(
	ctx context.Context, _ wire.Caller, _ wire.QuorumRequest, send func(wire.KeeperInfo) error,
) error {
	q := n.quorum.Load()
	if q == nil {
		return send(wire.KeeperInfo{
			ID: n.ID(), Member: true, Votes: true, Leads: true, Up: true, Size: n.keeper.Size(),
		})
	}
	for _, s := range q.Members(ctx) {
		err := send(wire.KeeperInfo{
			ID: s.ID, Member: s.Member, Votes: s.Votes, Leads: s.Leads, Up: s.Up, Size: s.Size,
			Ahead: record.Span(s.Ahead),
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// changeMembership adds or removes a quorum member. A follower forwards the request to the leader.
func (n *Node) changeMembership(ctx context.Context, _ wire.Caller, q wire.SeatRequest) (ok wire.Ack, err error) {
	if err := q.Check(n.view.Mesh(), record.At(n.cfg.Now())); err != nil {
		return ok, err
	}
	switch s, group := q.Seating.Value, n.quorum.Load(); {
	case group == nil:
		return ok, wire.Refuse(wire.Invalid, "this mesh has a single keeper and runs no Raft group")
	case s.Remove:
		err = group.Remove(ctx, s.Keeper)
	default:
		err = group.Add(ctx, s.Keeper)
	}
	var follows *quorum.NotLeaderError
	switch {
	case errors.As(err, &follows) && !q.Direct:
		q.Direct = true
		return wire.Call(ctx, n.endpoint, follows.Leader, wire.Seat, q)
	case errors.Is(err, quorum.ErrMember):
		err = wire.Refuse(wire.Invalid, err.Error())
	case errors.Is(err, ledger.ErrUnordered):
		err = &wire.Error{Code: wire.Unavailable, Text: err.Error(), Next: "meshctl mesh keeper list"}
	}
	return ok, err
}
