package ledger

import (
	"bytes"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// AccountOf returns the account that a key acts or once acted for. An unregistered key and an account ID map to
// themselves.
func (l *Ledger) AccountOf(key record.NodeID) (of record.NodeID, err error) {
	release, err := l.acquire()
	if err != nil {
		return key, err
	}
	defer release()
	of, err = account.AccountOf(l.view(), key)
	return of, l.guard.checkRead(err)
}

// Level returns the mesh's feature level after the entries that this ledger has.
func (l *Ledger) Level() (record.Level, error) {
	release, err := l.acquire()
	if err != nil {
		return 0, err
	}
	defer release()
	level, err := account.LevelOf(l.view())
	return level, l.guard.checkRead(err)
}

// Facts returns the encodings of some facts. A fact that does not exist is nil.
func (l *Ledger) Facts(names []account.Name) ([][]byte, error) {
	release, err := l.acquire()
	if err != nil {
		return nil, err
	}
	defer release()
	v, values := l.view(), make([][]byte, len(names))
	for i, n := range names {
		b, err := v.get(factKey(n))
		if err != nil {
			return nil, l.guard.checkRead(err)
		}
		values[i] = bytes.Clone(b)
	}
	return values, nil
}

// Admitted reports whether a key may trade if the mesh admits only invited members.
func (l *Ledger) Admitted(key record.NodeID) (bool, error) {
	release, err := l.acquire()
	if err != nil {
		return false, err
	}
	defer release()
	ok, err := account.Admitted(l.view(), key)
	return ok, l.guard.checkRead(err)
}
