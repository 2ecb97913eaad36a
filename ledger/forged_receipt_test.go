package ledger_test

import (
	"crypto/ed25519"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// TestForgedReceipt checks that a receipt is paid only if the lease's provider signed it, it is for the leased task,
// and the voucher matches it exactly.
func TestForgedReceipt(t *testing.T) {
	for name, tc := range map[string]struct {
		by    ed25519.PrivateKey
		forge func(*record.Receipt, *record.Voucher)
		rule  error
	}{
		"signed by the gateway": {newKey(3), func(*record.Receipt, *record.Voucher) {}, account.ErrAuthor},
		"by another provider":   {newKey(9), func(*record.Receipt, *record.Voucher) {}, account.ErrAuthor},
		"unknown lease": {
			newKey(4), func(r *record.Receipt, _ *record.Voucher) { r.Lease[0]++ }, account.ErrUnknown,
		},
		"of another attempt": {
			newKey(4), func(r *record.Receipt, _ *record.Voucher) { r.Attempt++ }, account.ErrEntry,
		},
		"of another job": {
			newKey(4), func(r *record.Receipt, _ *record.Voucher) { r.Job[0]++ }, account.ErrEntry,
		},
		"more work than the voucher is for": {
			newKey(4), func(r *record.Receipt, _ *record.Voucher) { r.Usage.Work *= 2 }, account.ErrEntry,
		},
		"voucher exceeds the charge": {
			newKey(4), func(_ *record.Receipt, v *record.Voucher) { v.Amount++ }, account.ErrEntry,
		},
		"voucher for another receipt": {
			newKey(4), func(_ *record.Receipt, v *record.Voucher) { v.Receipt[0]++ }, account.ErrEntry,
		},
		"payment for a node-lost run": {newKey(4), func(r *record.Receipt, _ *record.Voucher) {
			r.End = record.NodeLost
		}, account.ErrEntry},
	} {
		t.Run(name, func(t *testing.T) {
			w := newFixture()
			l, lease := w.withRunningLease(t)
			good := w.settle(lease)
			r, v := good.Receipt.Value, good.Voucher.Value
			tc.forge(&r, &v)
			forged := *good
			forged.Receipt = must(record.Sign(tc.by, r))
			if v.Receipt == good.Receipt.Ref() {
				v.Receipt = forged.Receipt.Ref()
			}
			forged.Voucher = must(record.Sign(w.gateway, v))
			wantRejected(t, l, w.entry(w.provider, record.Entry{Kind: record.TypeSettle, Settle: &forged}), tc.rule)
			apply(t, l, w.entry(w.gateway, record.Entry{Kind: record.TypeSettle, Settle: good}))
			wantRejected(t, l, w.entry(w.gateway, record.Entry{Kind: record.TypeSettle, Settle: good}),
				account.ErrDuplicate)
		})
	}
}
