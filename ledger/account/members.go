package account

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// withCurrentMembers returns a view of the state that uses the members in force. The rules need neither the earlier
// members nor the position of a change in the log.
func withCurrentMembers(s State) (State, error) {
	var c record.Membership
	if err := s.Fact(Name{Kind: FactMembers}, &c); err != nil || c.N == 0 {
		return s, err
	}
	return stateWithMembers{s, s.Mesh().WithMembers(c, 0)}, nil
}

// A stateWithMembers is a State whose Mesh method returns the members currently in force.
type stateWithMembers struct {
	State
	mesh record.Mesh
}

func (s stateWithMembers) Mesh() record.Mesh { return s.mesh }

// changeMembers replaces the mesh's members. Any party may submit a change that a quorum of keepers has approved.
func changeMembers(t entryContext, e record.Entry) (Effects, error) {
	m, c := t.originalMesh(), *e.Membership
	if err := requireLevel(t, record.LevelFailover, "a membership change"); err != nil {
		return Effects{}, err
	}
	if c.N <= m.MemberChanges() {
		return Effects{}, rejectf(ErrDuplicate, "membership change %d was already made", c.N)
	}
	if err := m.CheckMembership(e); err != nil {
		return Effects{}, approvalError(err)
	}
	if c.Restores {
		if err := requireLevel(t, record.LevelOperators, "restoring a team"); err != nil {
			return Effects{}, err
		}
	}
	if err := checkNewOperators(t, c); err != nil {
		return Effects{}, err
	}
	var f Effects
	f.setFact(FactMembers, [32]byte{}, c)
	after := m.WithMembers(c, 0)
	for _, k := range m.Keepers {
		if _, stays := after.Keeper(k.Key.ID()); !stays {
			f.setFact(FactFormerKeeper, k.Key.ID(), true)
		}
	}
	if c.Restores {
		return f, f.keepReplacedMembers(t, m)
	}
	return f, nil
}

// keepReplacedMembers has the mint, keepers and gateways that a restoration replaces stay members. Their roles were all
// that admitted those who founded the team.
func (f *Effects) keepReplacedMembers(s State, replaced record.Mesh) error {
	if level, err := LevelOf(s); err != nil || level < record.LevelRestoration {
		return err
	}
	var kept []record.NodeID
	for _, x := range slices.Concat([]record.Member{{Key: replaced.Mint}}, replaced.Keepers, replaced.Gateways) {
		own, errOwn := AccountOf(s, x.Key.ID())
		owner, err := payee(s, own)
		if err = cmp.Or(errOwn, err); err != nil {
			return err
		}
		if !slices.Contains(kept, owner) {
			kept = append(kept, owner)
			f.setFact(FactInvited, owner, true)
		}
	}
	return nil
}

// isOrphan reports whether any gateway may take over a team's job, because its supervisor has left. Below
// LevelRestoration that holds only with a single keeper, since no other must agree with it.
func isOrphan(s State, job Job) (bool, error) {
	if !s.Mesh().Params.Team || isGateway(s, job.supervisor()) {
		return false, nil
	}
	level, err := LevelOf(s)
	return level >= record.LevelRestoration || len(s.Mesh().Keepers) == 1, err
}

// everKeeper reports whether a node is a keeper or was one.
func everKeeper(s State, id record.NodeID) (bool, error) {
	_, keeper := s.Mesh().Keeper(id)
	err := s.Fact(Name{FactFormerKeeper, id}, &keeper)
	return keeper, err
}

// supervises reports whether a key is the job's supervisor. A gateway that was removed from the mesh supervises
// nothing, although its jobs name it until they are adopted.
func supervises(s State, job Job, key record.NodeID) bool {
	return key == job.supervisor() && isGateway(s, key)
}

func isGateway(s State, id record.NodeID) bool {
	_, ok := s.Mesh().Gateway(id)
	return ok
}
