package client

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/wire"
)

// These bound a survey, whatever the nodes list.
const (
	surveyTimeout = 4 * time.Second // for each node
	maxSurveyed   = 4096            // addresses
)

// A SurveyedCopy is a node's copy of a team's ledger.
type SurveyedCopy struct {
	Node record.NodeID
	// Head has the keepers' signatures. It is zero if the node has nothing that they have signed.
	Head tree.Head
	// Err says why the node could not be asked.
	Err error
}

// SurveyCopies asks some nodes, and all that those know, for their copies of a team's ledger. It needs no keeper, but
// only an operator gets answers. The longest copy comes first. The client also takes over each node's changes of
// membership.
func (c *Client) SurveyCopies(ctx context.Context, holders []wire.CopyHolder) []SurveyedCopy {
	var mu sync.Mutex
	var asking sync.WaitGroup
	byNode, isTried := map[record.NodeID]SurveyedCopy{}, map[wire.CopyHolder]bool{}
	var askLocked func([]wire.CopyHolder)
	askLocked = func(holders []wire.CopyHolder) {
		for _, h := range holders {
			h.Seen = 0
			if isTried[h] || len(isTried) == maxSurveyed {
				continue
			}
			isTried[h] = true
			asking.Go(func() {
				found, others := c.describeCopy(ctx, h)
				mu.Lock()
				defer mu.Unlock()
				if _, isKnown := byNode[h.Node]; !isKnown || found.Err == nil { // It may answer at another address.
					byNode[h.Node] = found
				}
				askLocked(others)
			})
		}
	}
	mu.Lock()
	askLocked(holders)
	mu.Unlock()
	asking.Wait()

	var all []SurveyedCopy
	for _, found := range byNode {
		found.Head, _ = tree.Open(found.Head.Note, c.Mesh()) // A head that the keepers have not signed proves nothing.
		all = append(all, found)
	}
	slices.SortFunc(all, func(a, b SurveyedCopy) int {
		return cmp.Or(cmp.Compare(b.Head.Size, a.Head.Size), cmp.Compare(a.Node.String(), b.Node.String()))
	})
	return all
}

// describeCopy returns a node's copy with a head that is not verified yet, and the holders that it lists.
func (c *Client) describeCopy(ctx context.Context, h wire.CopyHolder) (found SurveyedCopy, others []wire.CopyHolder) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	if addr, err := netip.ParseAddrPort(h.Addr); err == nil {
		c.endpoint.Learn(h.Node, net.UDPAddrFromAddrPort(addr))
	}
	found.Node = h.Node
	if err := c.fetchMembers(ctx, h.Node); err != nil && !errors.Is(err, wire.ErrOtherFork) {
		found.Err = err
		return found, nil
	}
	for part, err := range wire.Stream(ctx, c.endpoint, h.Node, wire.DescribeCopy, wire.Ack{}) {
		switch {
		case wire.Is(err, wire.Denied): // The node's copy ends before this operator was appointed, or after its dismissal.
			return found, nil
		case err != nil:
			found.Err = err
		case part.Head != nil:
			found.Head.Note = part.Head.Note
		case part.Holder != nil && len(others) < maxSurveyed:
			others = append(others, *part.Holder)
		}
	}
	return found, others
}

// CopiedLeaves yields the leaves of a surveyed copy. The caller must verify them against its head.
func (c *Client) CopiedLeaves(ctx context.Context, of SurveyedCopy) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for leaf, err := range wire.Stream(ctx, c.endpoint, of.Node, wire.ReadCopy, wire.Ack{}) {
			if !yield(leaf.Raw, err) {
				return
			}
		}
	}
}
