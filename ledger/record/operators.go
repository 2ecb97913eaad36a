package record

import (
	"crypto"
	"errors"
	"fmt"
	"slices"
)

// A team's operators are part of its membership, so whoever has the membership chain can verify them without a ledger.

// MaxOperators is the most operators that a team can appoint besides the mint.
const MaxOperators = 16

// Operators returns the keys that administer the mesh. The first is the mint, so there is always one. Only a team has
// others.
func (m Mesh) Operators() []PublicKey {
	all := []PublicKey{m.Mint}
	if m.history != nil {
		all = append(all, m.history.change.Operators...)
	}
	return all
}

// IsOperator reports whether a key is one of the Operators.
func (m Mesh) IsOperator(key NodeID) bool {
	return slices.ContainsFunc(m.Operators(), func(k PublicKey) bool { return k.ID() == key })
}

func (m Mesh) changesOnlyOperators(c Membership) bool {
	same := m.NextMembership()
	same.Operators = c.Operators
	return m.Params.Team && same.Equal(c)
}

// ApproveAsOperator returns the entry of a membership change that one operator may make alone.
func ApproveAsOperator(m Mesh, c Membership, operator crypto.Signer) (Entry, error) {
	e := Entry{V: 1, Kind: TypeMembership, Membership: &c}
	matter, err := Matter(m, e)
	if err != nil {
		return e, err
	}
	approval, err := Sign(operator, Approval{Matter: matter})
	e.Idem, e.Approvals = matter, append(e.Approvals, approval)
	return e, err
}

// isApprovedByOperator reports whether the only approval of e is an operator's.
func (m Mesh) isApprovedByOperator(e Entry) bool {
	matter, err := Matter(m, e)
	if err != nil || len(e.Approvals) != 1 {
		return false
	}
	return e.Approvals[0].Value.Matter == matter && m.IsOperator(e.Approvals[0].By())
}

func (c Membership) checkOperators(m Mesh) error {
	switch {
	case len(c.Operators) > 0 && !m.Params.Team:
		return errors.New("only a team can have several operators")
	case len(c.Operators) > MaxOperators:
		return fmt.Errorf("a team can appoint at most %d operators", MaxOperators)
	}
	list := []Member{{Key: c.Mint}}
	for _, key := range c.Operators {
		list = append(list, Member{Key: key})
	}
	return checkMembers("team operator", list)
}
