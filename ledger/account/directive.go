package account

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// Restrictions holds what the directives of a team's operators say about the account of a member or a node.
type Restrictions struct {
	Removed bool   `cbor:"1,keyasint,omitempty"`
	Drained bool   `cbor:"2,keyasint,omitempty"`
	Slots   uint32 `cbor:"3,keyasint,omitempty"` // zero means no limit
	Reason  string `cbor:"4,keyasint,omitempty"` // that of the removal or the drain
}

func restrictionsOf(s State, of record.NodeID) (r Restrictions, err error) {
	err = s.Fact(Name{FactRestrictions, of}, &r)
	return r, err
}

// direct applies a Directive entry.
func direct(t entryContext, d record.Directive) (Effects, error) {
	if err := requireTeamOperator(t, t.by, "issue a directive"); err != nil {
		return Effects{}, err
	}
	needsReason := d.Action == record.RemoveMember || d.Action == record.DrainNode
	switch err := record.CheckReason(d.Reason); {
	case d.Action < record.RemoveMember || d.Action > record.LimitSlots:
		return Effects{}, rejectf(ErrEntry, "unknown action %d", d.Action)
	case d.Subject == record.NodeID{}:
		return Effects{}, rejectf(ErrEntry, "a directive needs a subject")
	case d.Slots > 0 && d.Action != record.LimitSlots:
		return Effects{}, rejectf(ErrEntry, "only a limit has a number of slots")
	case err != nil && (needsReason || d.Reason != ""):
		return Effects{}, rejectf(ErrEntry, "%v", err)
	case d.Action == record.RemoveMember:
		if err := cmp.Or(checkNoOperator(t, d.Subject), checkRunsNoRole(t, d.Subject)); err != nil {
			return Effects{}, err
		}
	}
	return storeDirective(t, d)
}

func storeDirective(s State, d record.Directive) (Effects, error) {
	of, errAccount := AccountOf(s, d.Subject)
	r, err := restrictionsOf(s, of)
	switch err = cmp.Or(errAccount, err); {
	case err != nil:
		return Effects{}, err
	case r.Removed:
		return Effects{}, rejectf(ErrDuplicate, "%s was removed from the team", d.Subject.Short())
	case d.Action == record.RemoveMember:
		r = Restrictions{Removed: true, Reason: d.Reason}
	case d.Action == record.DrainNode:
		r.Drained, r.Reason = true, d.Reason
	case d.Action == record.ResumeNode:
		r.Drained, r.Reason = false, ""
	default:
		r.Slots = d.Slots
	}
	f := Effects{Parties: []Party{{ID: of}}}
	f.setFact(FactRestrictions, of, r)
	return f, nil
}

// checkRunsNoRole rejects the removal of a gateway or a keeper, or of its owner. The membership would still give that
// node the team's data.
func checkRunsNoRole(s State, subject record.NodeID) error {
	of, err := AccountOf(s, subject)
	if err != nil {
		return err
	}
	for _, x := range slices.Concat(s.Mesh().Gateways, s.Mesh().Keepers) {
		node, errNode := AccountOf(s, x.Key.ID())
		owner, errOwner := payee(s, node)
		if err := cmp.Or(errNode, errOwner); err != nil {
			return err
		}
		if of == node || of == owner {
			return rejectf(ErrEntry, "node %s is a gateway or a keeper; first run meshctl mesh gateway remove, "+
				"or meshctl mesh keeper remove", x.Key.ID().Short())
		}
	}
	return nil
}

// removalOf returns the removal of the first of some accounts that has one, as a ban without an end, or nil.
func removalOf(s State, accounts ...record.NodeID) (*record.Ban, error) {
	for _, of := range accounts {
		r, err := restrictionsOf(s, of)
		if err != nil {
			return nil, err
		}
		if r.Removed {
			return &record.Ban{Key: of, Reason: r.Reason, Until: record.Forever}, nil
		}
	}
	return nil, nil
}
