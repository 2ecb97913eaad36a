package client

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// A MemberRelease says which feature level a member of the mesh supports.
type MemberRelease struct {
	Node     record.NodeID `json:"node"`
	Roles    []string      `json:"roles"`
	Version  string        `json:"version,omitempty"`
	Supports record.Level  `json:"supports_level"` // zero if the member does not respond
}

// A roster holds the releases of members.
type roster map[record.NodeID]*MemberRelease

func (members roster) add(id record.NodeID, role string) *MemberRelease {
	if members[id] == nil {
		members[id] = &MemberRelease{Node: id}
	}
	r := members[id]
	if !slices.Contains(r.Roles, role) {
		r.Roles = append(r.Roles, role)
	}
	return r
}

func (c *Client) greetKeepersAndGateways(ctx context.Context) roster {
	m, members := c.Mesh().Value, roster{}
	for _, k := range m.Keepers {
		members.add(k.Key.ID(), "keeper")
	}
	for _, g := range m.Gateways {
		members.add(g.Key.ID(), "gateway")
	}
	var wg sync.WaitGroup
	for id, r := range members {
		wg.Go(func() {
			// A member that does not respond is reported with a level of zero.
			_ = c.picker.Call(ctx, id, func(ctx context.Context, id record.NodeID) error {
				rep, err := wire.Greet(ctx, c.endpoint, id)
				r.Version, r.Supports = rep.Version, rep.Supports
				return err
			})
		})
	}
	wg.Wait()
	return members
}

// Releases returns the release of every keeper and gateway, and of every provider that a gateway lists. It waits for
// a gateway that has just started to hear from its providers. A gateway whose list breaks off counts as not responding.
func (c *Client) Releases(ctx context.Context) []MemberRelease {
	members := c.greetKeepersAndGateways(ctx)
	for _, id := range c.allGateways() {
		if members[id].Supports == 0 {
			continue // The gateway does not respond.
		}
		for p, err := range wire.Stream(ctx, c.endpoint, id, wire.Releases, wire.ReleasesRequest{}) {
			switch {
			case err == nil:
				r := members.add(p.Node, "provider")
				r.Supports = max(r.Supports, p.Supports)
			case members[id].Supports >= record.LatestLevel: // A gateway that is too old must still be reported as such.
				members[id].Supports = 0
			}
		}
	}
	var list []MemberRelease
	for r := range maps.Values(members) {
		list = append(list, *r)
	}
	slices.SortFunc(list, func(a, b MemberRelease) int {
		return cmp.Or(cmp.Compare(a.Roles[0], b.Roles[0]), bytes.Compare(a.Node[:], b.Node[:]))
	})
	return list
}

// Upgrade raises the mesh's feature level, which cannot be undone. The client's key must be the mint's or a keeper's.
// Check Releases first: a keeper or gateway that does not support the level stops working.
func (c *Client) Upgrade(ctx context.Context, to record.Level) (author.Position, error) {
	return c.author.Append(ctx, record.Entry{
		Kind: record.TypeUpgrade, Idem: blob.Sum(fmt.Append(nil, "upgrade ", to)), Upgrade: &record.Upgrade{Level: to},
	})
}
