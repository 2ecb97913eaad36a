// Package forks chooses between the histories that restorations of a team can leave.
//
// An operator restores a team alone, so two restorations can compete, and the replaced keepers can return. A Set holds
// every membership chain that a machine has seen, and the evidence about them. Its choice depends on neither the
// length of a log, nor a clock, nor the order of arrival, so machines agree once they have exchanged their sets.
//
//   - A restoration replaces the keepers that it starts from.
//   - A restoration is void if a member has seen its author dismissed in another history.
//   - Of two valid restorations, the one after fewer membership changes wins, and then that of the senior operator.
//
// A dismissal needs a member's Sighting, because whoever has stolen the replaced machine can write one at any time.
//
// A Set is immutable, and so safe for concurrent use.
package forks

import (
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A Fork is one history of a mesh's members.
type Fork struct {
	Mesh  record.Signed[record.Mesh]
	Chain []byte // proves Mesh; nil if the members have never changed

	changes []change
}

// A change is one membership change of a fork.
type change struct {
	tree.Link
	before, after record.Mesh
}

// Open verifies a membership chain against a mesh file.
func Open(chain []byte, file record.Signed[record.Mesh]) (Fork, error) {
	m, err := tree.OpenChain(chain, file)
	if err != nil {
		return Fork{}, err
	}
	links, err := tree.Links(chain)
	if err != nil {
		return Fork{}, err
	}
	versions := m.Value.Since(0)
	slices.Reverse(versions)
	f := Fork{Mesh: m, Chain: chain}
	for i, link := range links {
		f.changes = append(f.changes, change{link, versions[i], versions[i+1]})
	}
	return f, nil
}

func (c change) number() uint32 { return c.after.MemberChanges() }

func (c change) restores() bool { return c.after.Founding().MemberChanges() == c.number() }

// dismissed returns the operators that a change removes.
func (c change) dismissed() []record.PublicKey {
	return slices.DeleteFunc(c.before.Operators(), func(k record.PublicKey) bool { return c.after.IsOperator(k.ID()) })
}

// seniority orders the authors of competing restorations. The mint comes last, because its key may be on the machine
// that was lost.
func (c change) seniority() int {
	operators := c.before.Operators()
	return (slices.Index(operators, c.after.Mint) + len(operators) - 1) % len(operators)
}

func (f Fork) has(c change) bool { return f.Mesh.Value.Extends(c.after) }

func (f Fork) extends(other Fork) bool { return f.Mesh.Value.Extends(other.Mesh.Value) }

// shared returns the number of changes that two forks have in common.
func (f Fork) shared(other Fork) int {
	n := 0
	for n < len(f.changes) && other.has(f.changes[n]) {
		n++
	}
	return n
}

// contradicts reports whether two forks part without a restoration, which takes keepers that sign two histories.
func (f Fork) contradicts(other Fork) bool {
	n := f.shared(other)
	return n < min(len(f.changes), len(other.changes)) && !f.changes[n].restores() && !other.changes[n].restores()
}
