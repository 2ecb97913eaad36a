package env

import (
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/wire"
)

// applyToMesh follows the entries that change the mesh's level, parameters and members.
func (e *Env) applyToMesh(entry follower.Entry) {
	switch {
	case entry.Upgrade != nil:
		e.upgradedTo.Store(uint32(entry.Upgrade.Level))
	case entry.Change != nil:
		e.params.Store(new(e.params.Load().After(entry.Time, e.MeshFile.Params, *entry.Change)))
	case entry.Membership != nil:
		for _, g := range entry.Membership.Gateways {
			e.listed.Store(g.Key.ID(), true)
		}
	}
}

// Level returns the mesh's feature level according to the entries applied so far.
func (e *Env) Level() record.Level {
	return max(e.MeshFile.FeatureLevel(), record.Level(e.upgradedTo.Load()))
}

// Params returns the mesh's parameters now in force.
func (e *Env) Params() record.Params { return e.params.Load().At(e.MeshFile.Params, e.Now()) }

// Mesh returns the mesh with the members now in force.
func (e *Env) Mesh() record.Mesh { return wire.Current(e.Open, e.MeshFile) }

// IsMember reports whether a node is one of the mesh's current gateways.
func (e *Env) IsMember(id record.NodeID) bool {
	_, ok := e.Mesh().Gateway(id)
	return ok
}

// EverGateway reports whether a node is a gateway or was one. The log can be ahead of the view of the members.
func (e *Env) EverGateway(id record.NodeID) bool {
	_, listed := e.listed.Load(id)
	return listed || slices.Contains(wire.IDs(e.Mesh().AllGateways()), id)
}

// HasPeers reports whether the mesh has another gateway, or had one whose jobs may remain.
func (e *Env) HasPeers() bool { return len(e.Mesh().AllGateways()) > 1 }
