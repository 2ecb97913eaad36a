package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// An Invitation is the stored state of an invitation.
type Invitation struct {
	Terms   record.Invitation `cbor:"1,keyasint"`
	Used    uint32            `cbor:"2,keyasint,omitempty"`
	Revoked bool              `cbor:"3,keyasint,omitempty"`
}

// State returns "open", or why the invitation cannot be used at the given time: "revoked", "used up" or "expired".
func (x Invitation) State(now record.Millis) string {
	switch {
	case x.Revoked:
		return "revoked"
	case x.Used >= x.Terms.Uses:
		return "used up"
	case now >= x.Terms.Expires:
		return "expired"
	}
	return "open"
}

func requireMint(t entryContext, action string) error {
	if t.by != t.Mesh().Mint.ID() {
		return rejectf(ErrAuthor, "only the mint can %s", action)
	}
	return nil
}

func invite(t entryContext, x record.Invitation) (f Effects, _ error) {
	var old Invitation
	switch err := cmp.Or(requireOperator(t, "invite"), t.Fact(Name{FactInvitation, x.Key.ID()}, &old)); {
	case err != nil:
		return f, err
	case old.Terms.Uses > 0:
		return f, rejectf(ErrDuplicate, "an invitation with this key exists")
	case x.Uses == 0 || x.Expires <= t.now || len(x.Note) > maxText:
		return f, rejectf(ErrEntry, "an invitation needs a use, a future expiry and a note of at most %d bytes", maxText)
	case x.Credits > t.Mesh().Params.DailyMint:
		return f, rejectf(ErrEntry, "an invitation cannot grant more than the mint's daily cap of %v credits",
			t.Mesh().Params.DailyMint)
	}
	f.setFact(FactInvitation, x.Key.ID(), Invitation{Terms: x})
	return f, checkIssuable(t.Mesh().Params, x.Credits)
}

func invitationOf(s State, id record.NodeID) (x Invitation, err error) {
	if err = s.Fact(Name{FactInvitation, id}, &x); err == nil && x.Terms.Uses == 0 {
		err = rejectf(ErrUnknown, "this mesh has no invitation %s", id.Short())
	}
	return x, err
}

func endInvitation(t entryContext, e record.InvitationEnd) (f Effects, _ error) {
	x, err := invitationOf(t, e.Invitation)
	if err = cmp.Or(requireOperator(t, "revoke an invitation"), err); err != nil {
		return f, err
	}
	if x.Revoked {
		return f, rejectf(ErrDuplicate, "the invitation was already revoked")
	}
	x.Revoked = true
	f.setFact(FactInvitation, e.Invitation, x)
	return f, nil
}

// join uses an invitation once for the entry's author. The ledger orders its entries, so two accounts cannot both take
// the last use.
func join(t entryContext, a record.Signed[record.Admission]) (Effects, error) {
	x, err := invitationOf(t, a.By())
	switch state := x.State(t.now); {
	case err != nil:
		return Effects{}, err
	case a.Value.Member != t.by:
		return Effects{}, rejectf(ErrAuthor, "the admission is for another key")
	case state != "open":
		return Effects{}, rejectf(ErrAuthor, "the invitation is %s; ask the operator for a new one", state)
	}
	// The reference counts the grant towards the mint's daily cap, and keeps one account from taking it twice.
	grant := record.Deposit{To: t.account, Amount: x.Terms.Credits,
		External: "join:" + a.By().String() + t.account.String()}
	f, err := issue(t, record.Entry{Deposit: &grant})
	x.Used++
	f.setFact(FactInvitation, a.By(), x)
	f.setFact(FactInvited, t.account, true)
	return f, err
}

func setName(t entryContext, n record.Naming) (f Effects, _ error) {
	if err := n.Validate(); err != nil {
		return f, rejectf(ErrEntry, "%v", err)
	}
	f.setFact(FactName, t.account, n.Name)
	return f, nil
}

// Admitted reports whether a key may trade in a mesh that admits only invited members. That is so for the mesh's own
// keys, for an account that has used an invitation or has ever held credits, and for the nodes of such an account.
// A removal from a team ends it.
func Admitted(s State, key record.NodeID) (bool, error) {
	s, err := withCurrentMembers(s)
	if err != nil {
		return false, err
	}
	own, errOwn := AccountOf(s, key)
	owner, err := payee(s, own)
	removal, errRemoval := removalOf(s, own, owner)
	switch err = cmp.Or(errOwn, err, errRemoval); {
	case err != nil:
		return false, err
	case isMember(s.Mesh(), key):
		return true, nil
	case removal != nil:
		return false, nil
	case isMember(s.Mesh(), owner):
		return true, nil
	}
	for _, of := range [...]record.NodeID{owner, own} {
		var invited bool
		if err := s.Fact(Name{FactInvited, of}, &invited); err != nil || invited {
			return invited, err
		}
		for _, k := range partyKinds {
			if b, err := s.Balance(ID{k, of}); err != nil || b.CreditsPosted > 0 {
				return err == nil, err
			}
		}
	}
	return false, nil
}

// checkAdmitted rejects an entry by which a stranger would enter a mesh that admits only invited members. Outside a
// team, a tenant needs credits, so it is enough to keep those from reaching a stranger.
func checkAdmitted(t entryContext, e record.Entry) error {
	var key record.NodeID
	switch {
	case !t.Mesh().Params.Access.InvitedOnly:
		return nil
	case e.Job != nil && t.Mesh().Params.Team:
		key = e.Job.By()
	case e.Lease != nil:
		key = e.Lease.Value.Bid.By()
	case e.Booking != nil:
		key = e.Booking.Node.By()
	case e.Transfer != nil:
		key = e.Transfer.To
	case e.Naming != nil, e.Attest != nil, e.Register != nil, e.Own != nil && e.Own.Node != nil:
		key = t.by
	default:
		return nil
	}
	ok, err := Admitted(t, key)
	if err == nil && !ok {
		err = rejectf(ErrAuthor, "the mesh admits only invited members, and %s is not one", key.Short())
	}
	return err
}
