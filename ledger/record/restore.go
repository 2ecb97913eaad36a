package record

import (
	"errors"
	"slices"
)

// A team that has lost its keepers has nobody left to approve new ones. An operator may therefore continue its log
// alone, from a copy. The change extends the membership chain, so members accept the new keeper without an invitation.

// Restoration returns the change with which an operator makes one node the team's only keeper and gateway. That
// operator becomes the mint. The former mint is no operator afterwards, because its key may be on the lost machine.
func (m Mesh) Restoration(operator PublicKey, node Member) Membership {
	return Membership{
		N: m.MemberChanges() + 1, Keepers: []Member{node}, Quorum: 1, Mint: operator, Restores: true,
		Gateways:  []Gateway{{Key: node.Key, Addr: node.Addr}},
		Operators: slices.DeleteFunc(m.Operators()[1:], func(k PublicKey) bool { return k == operator }),
	}
}

// checkRestoration verifies an entry whose Membership has passed Check and claims to be a Restoration.
func (m Mesh) checkRestoration(e Entry) error {
	switch c := *e.Membership; {
	case !m.Params.Team:
		return errors.New("only a team can be restored")
	case len(c.Keepers) != 1 || !c.Equal(m.Restoration(c.Mint, c.Keepers[0])):
		return errors.New("a restoration must name one node as the keeper and gateway, and keep the other operators")
	case !m.isApprovedByOperator(e) || e.Approvals[0].By() != c.Mint.ID():
		return errors.Join(ErrQuorum, errors.New("a restoration needs the approval of the operator who makes it"))
	}
	return nil
}

// Founding returns the version of m with which its present keepers' log began: the one after the latest Restoration,
// or else the mesh file.
func (m Mesh) Founding() Mesh {
	for m.history != nil && !m.history.change.Restores {
		m = m.history.before
	}
	return m
}

// Replicated reports whether the mesh has had more than one keeper since its Founding. Its keepers then run Raft.
func (m Mesh) Replicated() bool {
	founders := m.Founding()
	if len(founders.Keepers) > 1 {
		return true
	}
	isNew := func(k Member) bool {
		_, isFounder := founders.Keeper(k.Key.ID())
		return !isFounder
	}
	for ; m.history != founders.history; m = m.history.before {
		if slices.ContainsFunc(m.Keepers, isNew) {
			return true
		}
	}
	return false
}
