package wire

import "idlemesh/ledger/record"

// A Role is a bit set of the roles that a peer has in the mesh or for the object of a request.
type Role uint16

// Roles used for authorisation.
const (
	Anyone   Role = 1 << iota // any key that completed the handshake, but in a team only a member
	Gateway                   // one of the mesh's current gateways
	Keeper                    // one of the mesh's current keepers
	Owner                     // owns the object that the request names
	Operator                  // operates the node that receives the request
	Outsider                  // even a key that is no member of the team; only an RPC has this role, in addition to Anyone
)

// RolesIn returns the roles that mesh file m gives to id.
func RolesIn(m record.Mesh, id record.NodeID) Role {
	r := Anyone
	if _, ok := m.Gateway(id); ok {
		r |= Gateway
	}
	if _, ok := m.Keeper(id); ok {
		r |= Keeper
	}
	return r
}

// Owned is implemented by requests about an object that has an owner. The request of every RPC that allows the Owner
// role must implement it.
type Owned interface{ Object() record.Ref }

// The allowed function reports whether the caller has at least one of the permitted roles.
func allowed(may, has Role) bool { return may&has != 0 }
