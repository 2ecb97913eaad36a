package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/mesh/delay"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// Two gateways or keepers have one key if a home was copied. The key belongs to the one that answers at the member's
// address, or to the older one if both do. The other runs no role, because its peers would take it for the first.
// Providers have no address, so their gateways tell them apart.

const (
	keyCheckEvery   = 10 * time.Second
	keyCheckTimeout = time.Second
	// keyReleasedAfter is the number of checks in a row that the other node must miss before this one takes its place.
	keyReleasedAfter = 2
)

// A keyGuard finds another node with this node's key. Only guardKey uses it.
type keyGuard struct {
	n   *Node
	own map[string]bool // addresses at which this node has answered
}

// guardKey calls start once no other node holds this node's key. It returns an error if one appears afterwards.
func (n *Node) guardKey(ctx context.Context, start func()) error {
	g := keyGuard{n, map[string]bool{n.Addr().String(): true}}
	if other := g.findHolder(ctx); other != nil {
		p := wire.Problem{Kind: wire.ProblemDuplicateKey, Blocking: true, Detail: other.Text + "; " + other.Next}
		// A copy of a keeper has missed the entries and the votes of the original, so only an operator may start it.
		if n.cfg.Keeper {
			p.Detail += "; this keeper waits until it is restarted"
			n.keeper.Suspend(p.Detail)
		}
		n.duplicate.Store(&p)
		for missed := 0; missed < keyReleasedAfter; missed++ {
			if !delay.Sleep(ctx, keyCheckEvery) {
				return nil
			}
			if n.cfg.Keeper || g.findHolder(ctx) != nil {
				missed = -1
			}
		}
		n.duplicate.Store(nil)
	}
	for start(); delay.Sleep(ctx, keyCheckEvery); {
		if other := g.findHolder(ctx); other != nil {
			return fmt.Errorf("node %s: %w", n.ID().Short(), other)
		}
	}
	return nil
}

// findHolder returns an error that names another node to which this node's key belongs, or nil.
func (g keyGuard) findHolder(ctx context.Context) *wire.Error {
	n, addrs := g.n, g.n.memberAddresses()
	self := wire.StatusReply{ID: n.ID(), Addr: n.Addr().String(), Since: n.since}
	replies := make([]wire.StatusReply, len(addrs))
	var probes sync.WaitGroup
	for i, addr := range addrs {
		if !g.own[addr] {
			probes.Go(func() { replies[i] = n.statusAt(ctx, addr) })
		}
	}
	probes.Wait()
	listed := false
	for i, r := range replies {
		g.own[addrs[i]] = g.own[addrs[i]] || r.Addr == self.Addr && r.Since == self.Since
		listed = listed || g.own[addrs[i]]
	}
	for i, r := range replies {
		if r.ID == self.ID && !g.own[addrs[i]] && (!listed || r.StartedBefore(self)) {
			return wire.RefuseDuplicateKey(addrs[i])
		}
	}
	return nil
}

// memberAddresses returns the addresses at which peers look for this node.
func (n *Node) memberAddresses() (addrs []string) {
	for _, m := range n.members() {
		if m.Key.ID() == n.ID() {
			addrs = append(addrs, m.Addr, n.cfg.Addrs[n.ID()])
		}
	}
	if len(addrs) > 0 {
		addrs = append(addrs, n.cfg.Network.Book.All()[n.ID()]...)
	}
	slices.Sort(addrs)
	return slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == "" })
}

// statusAt returns the status of the node that has this node's key at an address, or the zero value if none answers.
func (n *Node) statusAt(ctx context.Context, addr string) (s wire.StatusReply) {
	ctx, cancel := context.WithTimeout(ctx, keyCheckTimeout)
	defer cancel()
	if link, err := n.endpoint.DialAt(ctx, n.ID(), transport.Host(addr)); err == nil {
		defer link.Close()
		s, _ = wire.Call(ctx, link, n.ID(), wire.Status, wire.StatusRequest{})
	}
	return s
}
