package ledger

import (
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
