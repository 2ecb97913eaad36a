package account

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// requireOperator rejects an entry whose author is not an operator. Outside a team, only the mint is one.
func requireOperator(t entryContext, action string) error {
	switch m := t.Mesh(); {
	case !m.Params.Team:
		return requireMint(t, action)
	case !m.IsOperator(t.by):
		return rejectf(ErrAuthor, "only an operator can %s", action)
	}
	return nil
}

// checkNewOperators verifies that each operator whom a membership change appoints is a member in good standing.
func checkNewOperators(t entryContext, c record.Membership) error {
	for _, key := range c.Operators {
		if slices.Contains(t.Mesh().Operators()[1:], key) {
			continue
		}
		_, errKey := signer(t, key.ID(), t.now)
		ban, errBan := banOf(t, key.ID(), t.now)
		isAdmitted, errAdmitted := Admitted(t, key.ID())
		errLevel := requireLevel(t, record.LevelOperators, "a second operator")
		switch err := cmp.Or(errLevel, errKey, errBan, errAdmitted); {
		case err != nil:
			return err
		case ban != nil:
			return rejectf(ErrEntry, "%v", ban)
		case !isAdmitted:
			return rejectf(ErrEntry, "%s is not a member; invite them first", key.ID().Short())
		}
	}
	return nil
}

// requireTeamOperator rejects an act of a key that is not an operator of a team.
func requireTeamOperator(t entryContext, key record.NodeID, action string) error {
	if m := t.Mesh(); !m.Params.Team || !m.IsOperator(key) {
		return rejectf(ErrAuthor, "only a team's operator can %s", action)
	}
	return requireLevel(t, record.LevelOperators, "this act of an operator")
}

// hasOperatorRules reports whether the mesh is a team at LevelOperators or higher.
func hasOperatorRules(s State) (bool, error) {
	if !s.Mesh().Params.Team {
		return false, nil
	}
	level, err := LevelOf(s)
	return level >= record.LevelOperators, err
}

// checkNoOperator rejects the ban or the removal of an operator's account, so that a team cannot lock itself out.
func checkNoOperator(s State, subject record.NodeID) error {
	if applies, err := hasOperatorRules(s); err != nil || !applies {
		return err
	}
	of, err := AccountOf(s, subject)
	if err != nil {
		return err
	}
	if is, err := isOperatorsAccount(s, s.Mesh(), of); err != nil || !is {
		return err
	}
	return rejectf(ErrEntry, "%s is an operator; first run meshctl mesh operator remove", subject.Short())
}

// IsOperatorsNode reports whether one of a mesh's operators owns a node.
func IsOperatorsNode(s State, m record.Mesh, node record.NodeID) (bool, error) {
	own, errOwn := AccountOf(s, node)
	owner, err := payee(s, own)
	if err = cmp.Or(errOwn, err); err != nil {
		return false, err
	}
	return isOperatorsAccount(s, m, owner)
}

func isOperatorsAccount(s State, m record.Mesh, of record.NodeID) (bool, error) {
	for _, key := range m.Operators() {
		if operator, err := AccountOf(s, key.ID()); err != nil || operator == of {
			return err == nil, err
		}
	}
	return false, nil
}

// checkOperatorsCancel verifies that a cancellation with a reason comes from a team's operator.
func checkOperatorsCancel(t entryContext, c record.Signed[record.Cancel]) error {
	if c.Value.Reason == "" {
		return nil
	}
	if err := record.CheckReason(c.Value.Reason); err != nil {
		return rejectf(ErrEntry, "%v", err)
	}
	return requireTeamOperator(t, c.By(), "cancel a job with a reason")
}
