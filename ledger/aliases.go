package ledger

import (
	"cmp"

	"github.com/cockroachdb/pebble/v2"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// signers returns the IDs that a filter on a role matches. An account stands for all its keys. A key stands only for
// itself, so that what a stolen key has signed can be listed.
func (l *Ledger) signers(r pebble.Reader, party record.NodeID) ([]record.NodeID, error) {
	if party == (record.NodeID{}) {
		return nil, nil
	}
	if of, err := account.AccountOf(l.viewOf(r), party); err != nil || of != party {
		return []record.NodeID{party}, err
	}
	return l.aliases(r, party)
}

// aliases returns the IDs under which a party's history is stored: its account, and then each key that the account
// has had. A registered account needs all of them, because its jobs are indexed under the key that signed them, while
// its balances are stored under the account.
func (l *Ledger) aliases(r pebble.Reader, party record.NodeID) (ids []record.NodeID, err error) {
	if party == (record.NodeID{}) {
		return nil, nil
	}
	v := l.viewOf(r)
	of, err := account.AccountOf(v, party)
	if err != nil {
		return nil, err
	}
	ids = []record.NodeID{of}
	holder, err := v.get(factKey(account.Name{Kind: account.FactHolder, Of: of}))
	if err != nil || holder == nil {
		return ids, err
	}
	// No index leads from an account to its keys, but a mesh has only a few keys for each registered account.
	prefix := key(stateFact, []byte{byte(account.FactKey)})
	end := key(stateFact, []byte{byte(account.FactKey + 1)})
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: end})
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	for it.First(); it.Valid(); it.Next() {
		var state account.KeyState
		if record.Decode(it.Value(), &state) != nil {
			return nil, corrupt("key state", it.Value())
		}
		if state.Account == of {
			var id record.NodeID
			copy(id[:], it.Key()[len(prefix):])
			ids = append(ids, id)
		}
	}
	return ids, nil
}
