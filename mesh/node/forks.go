package node

import (
	"context"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/forks"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// rivalPoll is how often the keeper of a restored team looks for the team's other forks.
const rivalPoll = 15 * time.Second

// openForks lets a node take part in the choice between a team's forks.
func (n *Node) openForks() error {
	wire.Handle(&n.mux, wire.ExchangeForks, n.exchangeForks)
	wire.Handle(&n.mux, wire.OfferMembers, n.acceptMembers)
	wire.HandleStream(&n.mux, wire.ReadSetAside, n.readSetAside)
	if n.cfg.Keeper {
		wire.Handle(&n.mux, wire.ReportSetAside, n.keepSetAside)
	}
	if !n.mesh.Value.Params.Team {
		return nil
	}
	n.view.WitnessAs(n.key, n.cfg.Operator)
	n.runs = append(n.runs, n.reportSetAside)
	if n.cfg.Owner != nil {
		n.owner = author.New(n.cfg.Owner, n.picker, n.mesh.Value)
	}
	if n.cfg.Keeper {
		n.view.ProveWith(admissions{n.ledger})
		n.runs = append(n.runs, n.meetRivals)
	}
	return nil
}

// admissions implements forks.Log.
type admissions struct{ *ledger.Ledger }

// Admission implements forks.Log.
func (l admissions) Admission(key record.NodeID) (index uint64, member record.NodeID, found bool) {
	for _, kind := range []record.EntryType{record.TypeOwn, record.TypeJoin} {
		for row, err := range l.Query(context.Background(), ledger.Query{Account: key, Kind: kind}) {
			e, errOpen := record.OpenEntry(row.Entry)
			if err != nil || errOpen != nil {
				break
			}
			if member, ok := forks.MemberAdmitting(key, e); ok {
				return row.Index, member, true
			}
		}
	}
	return 0, member, false
}

func (n *Node) exchangeForks(ctx context.Context, _ wire.Caller, theirs wire.ForkEvidence) (wire.ForkEvidence, error) {
	if n.ledger != nil {
		_ = n.proveMembers(ctx) // The choice must consider a dismissal that has just been recorded.
	}
	_ = n.view.Merge(theirs) // The caller needs this node's evidence most if its own is unusable.
	return n.view.Forks().Evidence(), nil
}

func (n *Node) acceptMembers(_ context.Context, _ wire.Caller, q wire.MembersReply) (wire.Ack, error) {
	if err := n.view.Accept(q.Chain); err != nil {
		return wire.Ack{}, wire.Refuse(wire.Invalid, "offer-members: "+err.Error())
	}
	return wire.Ack{}, nil
}

// meetRivals has a restored team's keeper exchange evidence with every node that may keep another fork. Such a node
// would otherwise go on with its own ledger, for the members who know only it.
func (n *Node) meetRivals(ctx context.Context) error {
	for on := true; on; on = delay.Sleep(ctx, rivalPoll) {
		if !n.view.Forks().HasRestoration() {
			continue
		}
		n.askRivals(ctx, func(ctx context.Context, id record.NodeID) {
			if err := n.view.Exchange(ctx, n.endpoint, id); wire.IsUnknownRPC(err) {
				chain, _ := n.view.Chain()
				_, _ = wire.Call(ctx, n.endpoint, id, wire.OfferMembers, wire.MembersReply{Chain: chain})
			}
		})
		if _, isKeeper := n.current().Keeper(n.ID()); isKeeper {
			if err := n.repeatDismissals(ctx); err != nil && ctx.Err() == nil {
				n.cfg.Log.Warn("cannot repeat the dismissals of another fork", "err", err)
			}
		}
	}
	return nil
}

// askRivals calls ask at once for the operators' nodes, and for the nodes that have been keepers in any fork.
func (n *Node) askRivals(ctx context.Context, ask func(context.Context, record.NodeID)) {
	keepers := n.view.Forks().FormerKeepers()
	n.endpoint.LearnMesh(record.Mesh{Keepers: keepers}, n.cfg.Network.Book.All())
	ids := map[record.NodeID]bool{}
	for _, id := range slices.Concat(n.cfg.Network.Book.Successors(), wire.IDs(keepers)) {
		ids[id] = true
	}
	delete(ids, n.ID())
	for _, h := range ReadCopyHolders(filepath.Join(n.cfg.Dir, CopyDir)) { // A node may not use the default port.
		if addr, err := netip.ParseAddrPort(h.Addr); err == nil && ids[h.Node] {
			n.endpoint.Learn(h.Node, net.UDPAddrFromAddrPort(addr))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, membersTimeout)
	defer cancel()
	var asking sync.WaitGroup
	defer asking.Wait()
	for id := range ids {
		asking.Go(func() { ask(ctx, id) })
	}
}

// canRepeat reports whether the node can act for one of the team's operators.
func (n *Node) canRepeat() bool { return n.owner != nil && n.current().IsOperator(n.cfg.Operator) }

// repeatDismissals dismisses the operators that a losing fork has dismissed.
func (n *Node) repeatDismissals(ctx context.Context) error {
	keys := n.view.Forks().Undismissed()
	if len(keys) == 0 || !n.canRepeat() {
		return nil
	}
	m := n.current()
	next := m.NextMembership()
	next.Operators = slices.DeleteFunc(next.Operators, func(k record.PublicKey) bool { return slices.Contains(keys, k) })
	if next.Equal(m.NextMembership()) { // The chain does not prove the change yet.
		return nil
	}
	e, err := record.ApproveAsOperator(m, next, n.cfg.Owner)
	if err == nil {
		_, err = n.owner.Append(ctx, e)
	}
	return err
}
