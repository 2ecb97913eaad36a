package ledger

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"idlemesh/ledger/account"
)

// Totals sums the posted balances of all accounts by kind, in µcredits. The mint's total is negative, and all totals
// add up to zero.
func (l *Ledger) Totals() (map[account.Kind]int64, error) {
	release, err := l.acquire()
	if err != nil {
		return nil, err
	}
	defer release()
	it, err := l.db.NewIter(&pebble.IterOptions{LowerBound: []byte(keyBalance), UpperBound: prefixEnd(keyBalance)})
	if err != nil {
		return nil, fmt.Errorf("totals: %w", err)
	}
	defer it.Close()
	sums, name := map[account.Kind]int64{}, len(accountKey(keyBalance, account.ID{}))
	// An account's current balance is in its newest bucket, so iterate backwards and skip the older buckets of each
	// account.
	for ok := it.Last(); ok; ok = it.SeekLT(bytes.Clone(it.Key()[:name])) {
		var b account.Balance
		all, err := items(it.Key(), it.Value())
		if err != nil || len(all) == 0 || len(it.Key()) < name || b.UnmarshalBinary(all[len(all)-1][1:]) != nil {
			return nil, fmt.Errorf("totals: %w", cmp.Or(err, ErrCorrupt))
		}
		sums[account.Kind(it.Key()[len(keyBalance)])] += int64(b.CreditsPosted - b.DebitsPosted)
	}
	return sums, it.Error()
}
