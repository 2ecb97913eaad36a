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
