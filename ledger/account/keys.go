package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// rotateWait is how long a key rotation can be vetoed, in milliseconds of ledger time.
const rotateWait = dayMillis

// A KeyState maps a signing key to its account. A key that was never registered serves as its own account ID.
type KeyState struct {
	Account record.NodeID `cbor:"1,keyasint,omitzero"`
}

// A Holder stores the signing and recovery keys of a registered account.
type Holder struct {
	// the active signing key; zero if it was revoked and not replaced
	Key      record.NodeID `cbor:"1,keyasint,omitzero"`
	Recovery record.NodeID `cbor:"2,keyasint"`
	Next     record.NodeID `cbor:"3,keyasint,omitzero"`  // the key that a pending rotation will install
	Ripe     record.Millis `cbor:"4,keyasint,omitempty"` // ledger time at which Next replaces Key
}

// At returns the account's active key at the given time, or zero if there is none.
func (h Holder) At(now record.Millis) record.NodeID {
	if h.Next != (record.NodeID{}) && now >= h.Ripe {
		return h.Next
	}
	return h.Key
}

// advance returns a copy of h in which the pending key rotation is applied, if the rotation is due at the given time.
func (h Holder) advance(now record.Millis) Holder {
	if key := h.At(now); key != h.Key {
		h.Key, h.Next, h.Ripe = key, record.NodeID{}, 0
	}
	return h
}

// AccountOf returns the account that a key belongs or once belonged to. An account ID maps to itself.
func AccountOf(s State, key record.NodeID) (record.NodeID, error) {
	var k KeyState
	if err := s.Fact(Name{FactKey, key}, &k); err != nil {
		return key, err
	}
	if k.Account == (record.NodeID{}) {
		return key, nil
	}
	return k.Account, nil
}

// signer returns the account on whose behalf a key may sign at the given time. It fails for a key that has been
// replaced or revoked, or is not active yet. This also invalidates records that were signed before the revocation,
// because a signature does not prove when it was made.
func signer(s State, key record.NodeID, now record.Millis) (record.NodeID, error) {
	of, err := AccountOf(s, key)
	if err != nil || of == key {
		return of, err
	}
	var h Holder
	if err := s.Fact(Name{FactHolder, of}, &h); err != nil {
		return of, err
	}
	if h.At(now) != key {
		return of, rejectf(ErrAuthor,
			"key %s does not act for account %s: it was replaced or revoked, or is not active yet",
			key.Short(), of.Short())
	}
	return of, nil
}

// payee returns the account to which a node's earnings are paid. That is the account of the node's owner, or the
// node's own account if it has no owner.
func payee(s State, of record.NodeID) (record.NodeID, error) {
	var owner record.NodeID
	if err := s.Fact(Name{FactOwner, of}, &owner); err != nil || owner == (record.NodeID{}) {
		return of, err
	}
	// The owner is stored as a key, and that key may have registered an account in the meantime.
	return AccountOf(s, owner)
}

// partyKinds lists the kinds of account that a party owns. When the party's key registers an account, the balances of
// all these kinds move to the new account.
var partyKinds = [...]Kind{Tenant, Provider, Holdback, Stake}

// checkKeyUnused rejects a key that belongs to an account or has ever had a balance.
func checkKeyUnused(s State, key record.NodeID) error {
	of, err := AccountOf(s, key)
	if err != nil {
		return err
	}
	if of != key {
		return rejectf(ErrDuplicate, "key %s already belongs to account %s", key.Short(), of.Short())
	}
	// A team's key has no balances, and could otherwise shed its restrictions by joining another account.
	if r, err := restrictionsOf(s, key); err != nil || r != (Restrictions{}) {
		return cmp.Or(err, rejectf(ErrEntry, "key %s is already in use as an account of its own", key.Short()))
	}
	for _, k := range partyKinds {
		b, err := s.Balance(ID{k, key})
		if err != nil {
			return err
		}
		if b != (Balance{}) {
			return rejectf(ErrEntry, "key %s is already in use as an account of its own", key.Short())
		}
	}
	return nil
}

// register creates an account and moves the key's balances to it.
func register(t entryContext, r record.Register) (Effects, error) {
	to := r.Account()
	of, err := AccountOf(t, t.by)
	switch {
	case err != nil:
		return Effects{}, err
	case of != t.by:
		return Effects{}, rejectf(ErrDuplicate, "the key already belongs to account %s", of.Short())
	case r.Key.ID() != t.by:
		return Effects{}, rejectf(ErrAuthor, "a key can register only itself")
	case r.Recovery == r.Key || r.Recovery == record.PublicKey{}:
		return Effects{}, rejectf(ErrEntry, "the recovery key must be set and differ from the account key")
	}
	f := Effects{Parties: []Party{{to, Payer}}}
	for _, k := range partyKinds {
		b, err := t.Balance(ID{k, t.by})
		if err != nil {
			return Effects{}, err
		}
		if b.DebitsPending > 0 || b.CreditsPending > 0 {
			return Effects{}, rejectf(ErrEntry,
				"the key has open leases, withdrawals or disputes; register after they have ended")
		}
		f.move(Post, ID{k, t.by}, ID{k, to}, b.Free())
	}
	f.setFact(FactKey, t.by, KeyState{Account: to})
	f.setFact(FactHolder, to, Holder{Key: t.by, Recovery: r.Recovery.ID()})
	return f, cmp.Or(checkNoFindings(t, t.by), f.moveFacts(t, t.by, to))
}

// moveFacts transfers an account's vesting schedule, pending stake withdrawals, owner, name, admission and
// restrictions to another account.
func (f *Effects) moveFacts(s State, from, to record.NodeID) error {
	var (
		v       Vesting
		l       Unbonding
		owner   record.NodeID
		name    string
		invited bool
		r       Restrictions
	)
	for kind, into := range map[FactKind]any{
		FactVesting: &v, FactLeaving: &l, FactOwner: &owner, FactName: &name, FactInvited: &invited,
		FactRestrictions: &r,
	} {
		if err := s.Fact(Name{kind, from}, into); err != nil {
			return err
		}
	}
	if len(v.Days) > 0 {
		f.setFact(FactVesting, from, Vesting{})
		f.setFact(FactVesting, to, v)
	}
	if len(l.Parts) > 0 {
		f.setFact(FactLeaving, from, Unbonding{})
		f.setFact(FactLeaving, to, l)
	}
	if owner != (record.NodeID{}) {
		f.setFact(FactOwner, from, record.NodeID{})
		f.setFact(FactOwner, to, owner)
	}
	if name != "" {
		f.setFact(FactName, to, name)
	}
	if invited {
		f.setFact(FactInvited, to, true)
	}
	if r != (Restrictions{}) {
		f.setFact(FactRestrictions, to, r)
	}
	return nil
}

// holder returns the keys that a registered account has at the given time.
func holder(s State, of record.NodeID, now record.Millis) (Holder, error) {
	var h Holder
	if err := s.Fact(Name{FactHolder, of}, &h); err != nil {
		return h, err
	}
	if h.Recovery == (record.NodeID{}) {
		return h, rejectf(ErrUnknown, "no account %s is registered", of.Short())
	}
	return h.advance(now), nil
}

// bindSuccessor validates the successor key and binds it to the account.
func (f *Effects) bindSuccessor(s State, of record.NodeID, h Holder, next record.Signed[record.Successor]) error {
	key := next.By()
	switch {
	case next.Value.Account != of:
		return rejectf(ErrEntry, "the next key's consent names a different account")
	case key == h.Recovery:
		return rejectf(ErrEntry, "the recovery key cannot be the account's key as well")
	case key == h.Next:
		return nil // The key is already bound to the account.
	}
	if err := checkKeyUnused(s, key); err != nil {
		return err
	}
	f.setFact(FactKey, key, KeyState{Account: of})
	return nil
}

// unbindPending removes the link between the account and the key that a pending rotation would install. The link is
// left in place if that key equals the second argument.
func (f *Effects) unbindPending(h Holder, keep record.NodeID) {
	if h.Next != (record.NodeID{}) && h.Next != keep {
		f.setFact(FactKey, h.Next, KeyState{})
	}
}

// rotate schedules a key rotation that takes effect after a day.
func rotate(t entryContext, r record.Rotate) (Effects, error) {
	h, err := holder(t, t.account, t.now)
	if err != nil {
		return Effects{}, err
	}
	f := Effects{}
	if err := f.bindSuccessor(t, t.account, h, r.Next); err != nil {
		return Effects{}, err
	}
	f.unbindPending(h, r.Next.By())
	h.Next, h.Ripe = r.Next.By(), t.now+rotateWait
	f.setFact(FactHolder, t.account, h)
	return f, nil
}

// veto cancels a pending key rotation.
func veto(t entryContext, v record.Veto) (Effects, error) {
	h, err := holder(t, v.Account, t.now)
	switch {
	case err != nil:
		return Effects{}, err
	case t.by != h.Recovery:
		return Effects{}, rejectf(ErrAuthor, "only the recovery key can veto a rotation")
	case h.Next == record.NodeID{}:
		return Effects{}, rejectf(ErrClosed, "no rotation is pending")
	}
	f := Effects{Parties: []Party{{v.Account, Payer}}}
	f.unbindPending(h, record.NodeID{})
	h.Next, h.Ripe = record.NodeID{}, 0
	f.setFact(FactHolder, v.Account, h)
	return f, nil
}

// revoke revokes an account's key immediately.
func revoke(t entryContext, r record.Revoke) (Effects, error) {
	h, err := holder(t, r.Account, t.now)
	switch {
	case err != nil:
		return Effects{}, err
	case t.by != h.Recovery && t.by != h.Key:
		return Effects{}, rejectf(ErrAuthor, "only the account's key or its recovery key can revoke the key")
	case t.by != h.Recovery && r.Next != nil:
		return Effects{}, rejectf(ErrAuthor, "only the recovery key can name an immediate successor")
	case r.Next == nil && h.Key == record.NodeID{}:
		return Effects{}, rejectf(ErrDuplicate, "the account has no key")
	}
	f := Effects{Parties: []Party{{r.Account, Payer}}}
	var next record.NodeID
	if r.Next != nil {
		if err := f.bindSuccessor(t, r.Account, h, *r.Next); err != nil {
			return Effects{}, err
		}
		next = r.Next.By()
	}
	f.unbindPending(h, next)
	f.setFact(FactHolder, r.Account, Holder{Key: next, Recovery: h.Recovery})
	return f, nil
}

// ownNode makes the entry's author the owner of a node, or removes the node's owner.
func ownNode(t entryContext, o record.Own) (Effects, error) {
	if o.Node == nil {
		return releaseNode(t, o.Let)
	}
	node, err := signer(t, o.Node.By(), t.now)
	if err != nil {
		return Effects{}, err
	}
	nodePayee, err := payee(t, node)
	if err != nil {
		return Effects{}, err
	}
	authorPayee, err := payee(t, t.account)
	switch {
	case err != nil:
		return Effects{}, err
	case o.Let != record.NodeID{}:
		return Effects{}, rejectf(ErrEntry, "cannot both claim and release a node in one entry")
	case o.Node.Value.Owner != t.account:
		return Effects{}, rejectf(ErrAuthor, "the node's consent names a different owner")
	case node == t.account:
		return Effects{}, rejectf(ErrEntry, "an account cannot own itself")
	case nodePayee != node:
		return Effects{}, rejectf(ErrDuplicate, "the node already has an owner, who must release it first")
	case authorPayee != t.account:
		return Effects{}, rejectf(ErrEntry, "an account that has an owner cannot own nodes")
	}
	f := Effects{Parties: []Party{{node, Seller}}}
	f.setFact(FactOwner, node, t.account)
	return f, nil
}

func releaseNode(t entryContext, node record.NodeID) (Effects, error) {
	owner, err := payee(t, node)
	switch {
	case err != nil:
		return Effects{}, err
	case owner == node:
		return Effects{}, rejectf(ErrUnknown, "%s has no owner", node.Short())
	case t.account != owner && t.account != node:
		return Effects{}, rejectf(ErrAuthor, "only the node or its owner can release the node")
	}
	f := Effects{Parties: []Party{{node, Seller}, {owner, Payer}}}
	f.setFact(FactOwner, node, record.NodeID{})
	return f, nil
}
