package keeper

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/transport/address"
	"idlemesh/mesh/wire"
)

const (
	// copyWait is shorter than the time after which a caller takes a keeper for stalled.
	copyWait = 1500 * time.Millisecond
	// maxCopies bounds the list of copies. The one that has been silent longest makes room for a new one.
	maxCopies = 4096
)

// copyList holds what a team's nodes have reported about their copies of the ledger.
type copyList struct {
	mu     sync.Mutex
	byNode map[record.NodeID]reportedCopy
}

type reportedCopy struct {
	wire.LedgerCopy
	from string // the source address of the report
}

func (l *copyList) put(c reportedCopy) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byNode[c.Report.Key.ID()] = c
	if len(l.byNode) > maxCopies {
		bySeen := func(a, b reportedCopy) int { return int(a.Seen - b.Seen) }
		oldest := slices.MinFunc(slices.Collect(maps.Values(l.byNode)), bySeen)
		delete(l.byNode, oldest.Report.Key.ID())
	}
}

func (l *copyList) list(q wire.CopiesRequest) (all []reportedCopy) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.byNode {
		if c.IsOperators || !q.OnlyOperators {
			all = append(all, c)
		}
	}
	return all
}

func (k *Keeper) copyHead(ctx context.Context, c wire.Caller, q wire.CopyRequest) (rep wire.CopyReply, err error) {
	switch {
	case !k.cfg.Mesh.Value.Params.Team:
		return rep, wire.Refuse(wire.Invalid, "copy-head: only a team's nodes report copies")
	case q.Key.ID() != c.ID || len(q.Addrs) > address.Max:
		return rep, wire.Refuse(wire.Invalid, "copy-head: the request must have the caller's key, and few addresses")
	}
	for i, addr := range q.Addrs {
		if q.Addrs[i], err = address.Parse(addr); err != nil {
			return rep, wire.Refuse(wire.Invalid, "copy-head: "+err.Error())
		}
	}
	isOperators, err := k.ledger.IsOperatorsNode(c.ID)
	if err != nil {
		return rep, toWireError(err, wire.Internal)
	}
	report := reportedCopy{LedgerCopy: wire.LedgerCopy{Report: q, Seen: record.At(time.Now()), IsOperators: isOperators}}
	if from, isUDP := c.Addr.(*net.UDPAddr); isUDP {
		report.from = from.String()
	}
	k.copies.put(report)

	wait, cancel := context.WithTimeout(ctx, copyWait)
	defer cancel()
	_ = k.ledger.Await(wait, q.Size+1) // A log that has not grown has a head too.
	rep.Successors = map[record.NodeID][]string{}
	for _, successor := range k.copies.list(wire.CopiesRequest{OnlyOperators: true}) {
		rep.Successors[successor.Report.Key.ID()] = successor.Report.Addrs
	}
	rep.Head, err = k.head(ctx, c, wire.HeadRequest{})
	return rep, err
}

func (k *Keeper) listCopies(
	_ context.Context, _ wire.Caller, q wire.CopiesRequest, send func(wire.LedgerCopy) error,
) error {
	for _, c := range k.copies.list(q) {
		if err := send(c.LedgerCopy); err != nil {
			return err
		}
	}
	return nil
}

func (k *Keeper) listCopyHolders(_ context.Context, _ wire.Caller, _ wire.Ack, send func(wire.CopyHolder) error) error {
	for _, c := range k.copies.list(wire.CopiesRequest{}) {
		if err := send(wire.CopyHolder{Node: c.Report.Key.ID(), Addr: c.from, Seen: c.Seen}); err != nil {
			return err
		}
	}
	return nil
}
