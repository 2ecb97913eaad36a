package account

import "idlemesh/ledger/record"

// Owners replays log entries to track the account of each key and the owner of each node. It is meant for nodes that
// do not store the ledger. The zero value corresponds to an empty log.
type Owners struct{ facts keyFacts }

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

// Apply processes the next log entry and reports whether it changed keys or ownership.
func (o *Owners) Apply(by record.NodeID, at record.Millis, e record.Entry) bool {
	if e.Kind < record.TypeRegister || e.Kind > record.TypeOwn {
		return false
	}
	f, err := applyKeys(entryContext{o.facts, by, o.Account(by), at}, e)
	if err != nil {
		return false
	}
	if o.facts.all == nil {
		o.facts.all = map[Name][]byte{}
	}
	for _, fact := range f.Facts {
		// Encoding cannot fail: the ledger has stored the same value.
		o.facts.all[fact.Name], _ = record.Encode(fact.Value)
	}
	return true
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
