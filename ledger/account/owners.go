package account

import "idlemesh/ledger/record"

// Owners replays log entries to track the account of each key, the owner of each node, the bans and a team's
// restrictions. It is meant for nodes that do not store the ledger. The zero value corresponds to an empty log.
type Owners struct {
	facts keyFacts
	// These fields hold the latest expiry of any ban of a key and of a module.
	keysBannedUntil, modulesBannedUntil record.Millis
}

// keyFacts is a partial implementation of State, with only the data needed to apply key and ownership entries.
type keyFacts struct {
	State
	all map[Name][]byte
}

func (keyFacts) Balance(ID) (Balance, error) { return Balance{}, nil }

func (s keyFacts) Fact(n Name, into any) error {
	if b, ok := s.all[n]; ok {
		return record.Decode(b, into)
	}
	return nil
}

// Apply processes the next log entry and reports whether it changed keys, ownership or restrictions.
func (o *Owners) Apply(by record.NodeID, at record.Millis, e record.Entry) bool {
	if e.Ban != nil {
		o.applyBan(at, *e.Ban)
	}
	if e.Directive != nil {
		o.applyDirective(*e.Directive)
		return true
	}
	if e.Kind < record.TypeRegister || e.Kind > record.TypeOwn {
		return false
	}
	f, err := applyKeys(entryContext{o.facts, by, o.Account(by), at}, e)
	if err == nil {
		o.store(f)
	}
	return err == nil
}

func (o *Owners) applyBan(at record.Millis, b record.Ban) {
	f, _ := storeBan(entryContext{State: o.facts, now: at}, b) // The ledger has accepted the same ban.
	o.store(f)
	if b.Key != (record.NodeID{}) {
		o.keysBannedUntil = max(o.keysBannedUntil, b.Until)
	} else {
		o.modulesBannedUntil = max(o.modulesBannedUntil, b.Until)
	}
}

func (o *Owners) applyDirective(d record.Directive) {
	f, _ := storeDirective(o.facts, d) // The ledger has accepted the same directive.
	o.store(f)
	if d.Action == record.RemoveMember {
		o.keysBannedUntil = record.Forever
	}
}

func (o *Owners) store(f Effects) {
	if o.facts.all == nil {
		o.facts.all = map[Name][]byte{}
	}
	for _, fact := range f.Facts {
		// Encoding cannot fail: the ledger has stored the same value.
		o.facts.all[fact.Name], _ = record.Encode(fact.Value)
	}
}

// Account returns the account that a key acts for.
func (o *Owners) Account(key record.NodeID) record.NodeID {
	id, _ := AccountOf(o.facts, key) // Decoding cannot fail: Apply encoded the facts.
	return id
}

// Of returns the account that owns a node, or zero if it has no owner.
func (o *Owners) Of(node record.NodeID) record.NodeID {
	own := o.Account(node)
	owner, _ := payee(o.facts, own)
	return zeroIfDefault(owner, own)
}

// Member returns the account on whose behalf a key acts in a team: its own, or its owner's if it is a node.
func (o *Owners) Member(key record.NodeID) record.NodeID {
	owner, _ := payee(o.facts, o.Account(key))
	return owner
}

// Restrictions returns what a team's operators have decided about a key's own account.
func (o *Owners) Restrictions(key record.NodeID) Restrictions {
	r, _ := restrictionsOf(o.facts, o.Account(key))
	return r
}

// KeyBan returns the ban in force against a key's account or that account's owner, or nil.
func (o *Owners) KeyBan(key record.NodeID, now record.Millis) *record.Ban {
	if o.keysBannedUntil <= now {
		return nil
	}
	b, _ := banOf(o.facts, key, now)
	return b
}

// MayBanModules reports whether a ban of some module may be in force. It lets a caller skip hashing modules.
func (o *Owners) MayBanModules(now record.Millis) bool { return o.modulesBannedUntil > now }

// ModuleBan returns the ban in force against a module, or nil.
func (o *Owners) ModuleBan(h record.ModuleHash, now record.Millis) *record.Ban {
	var b record.Ban
	if o.facts.Fact(moduleBanName(h), &b) != nil || b.Until <= now {
		return nil
	}
	return &b
}
