package dashboard

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"idlemesh/cli/internal/localnode"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// tabs returns the pages for the home's roles, and the current one. It asks no node, so that it never delays a page.
// The other pages still open from their links.
func (d *Dashboard) tabs(current string) []string {
	m, joined, _ := localnode.JoinedMesh(d.user.Home)
	if c := d.conn.Load(); c != nil && c.err == nil {
		m = c.client.Mesh()
	}
	node, hasNode := localnode.ExistingKey(localnode.NodeKeyFile(d.user.Home))
	among := func(list []record.Member) bool { return hasNode && slices.Contains(wire.IDs(list), node.ID()) }
	operator := m.Value.IsOperator(d.user.Key.ID()) || among(m.Value.Gateways) || among(m.Value.Keepers)
	lacks := map[string]bool{
		"provider": !d.isProvider(), "operator": !operator, "auditor": !operator && !among(m.Value.Witnesses),
		"market": m.Value.Params.Team, "team": !m.Value.Params.Team,
	}
	return slices.DeleteFunc(strings.Fields("overview provider tenant market team models auditor operator"),
		func(tab string) bool { return (joined || tab == "team") && lacks[tab] && tab != current })
}

// isProvider reports whether the home has been set up to sell, or its node has ever run as a provider of the mesh.
func (d *Dashboard) isProvider() bool {
	_, noPolicy := os.Stat(d.policyFile())
	_, neverRan := os.Stat(filepath.Join(localnode.NodeBase(d.user.Home), "leases"))
	return noPolicy == nil || neverRan == nil
}
