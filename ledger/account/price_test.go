package account_test

import (
	"math"
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// microcredit is the work that costs one µcredit at the rate of leaseAndBid.
const microcredit = 14_400_000

func TestPriceRoundsUpFromLevelBilling(t *testing.T) {
	for _, tc := range []struct {
		rate          record.Amount
		work          record.Work
		before, after record.Amount
	}{
		{record.Credit / 4, 0, 0, 0},
		{0, 1e12, 0, 0},
		{record.Credit / 4, 1, 0, 1},
		{record.Credit / 4, microcredit, 1, 1},
		{record.Credit / 4, microcredit + 1, 1, 2},
		{math.MaxUint64, math.MaxUint64, math.MaxUint64, math.MaxUint64},
	} {
		before := account.Price(record.LevelCommerce, tc.rate, tc.work)
		if after := account.Price(record.LevelBilling, tc.rate, tc.work); before != tc.before || after != tc.after {
			t.Errorf("%d ns at %v cost %v and then %v, want %v and %v", tc.work, tc.rate, before, after, tc.before, tc.after)
		}
	}
}

// Whatever vouchers were posted before the upgrade, and whether or not the job was cancelled, the ledger accepts one
// amount for a receipt.
func TestSettlementPaysOnlyTheReceipt(t *testing.T) {
	const reserve = 40
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 0))
		m, l := leased(t)
		v := record.Voucher{Lease: l.Ref()}
		for range rng.IntN(4) {
			v.N, v.Amount = v.N+1, min(v.Amount+record.Amount(rng.IntN(reserve)), reserve)
			v.Work = record.Work(v.Amount) * microcredit
			runSteps(t, m, step{"voucher", now, provider, voucherEntry(gateway, v), nil})
		}
		m.mesh.Level = record.LevelBilling
		if rng.IntN(2) == 0 {
			cancel := record.Entry{Kind: record.TypeCancel, Cancel: new(sign(tenant, record.Cancel{Job: l.Value.Job}))}
			runSteps(t, m, step{"cancel", now, tenant, cancel, nil})
		}
		r, final := result(l)
		r.End, r.Usage.Work = record.End(1+rng.IntN(int(record.NodeLost))), record.Work(rng.IntN(50*microcredit))
		var want record.Amount
		final.Work = r.Usage.Work
		if r.End.Paid() {
			want = min(record.Amount((r.Usage.Work+microcredit-1)/microcredit), reserve)
		}
		for _, wrong := range []record.Amount{v.Amount, want - 1, want + 1} {
			final.Amount = wrong
			if wrong != want {
				runSteps(t, m, step{"another amount", now, gateway, settle(r, final, false), account.ErrEntry})
			}
		}
		final.Amount = want
		runSteps(t, m, step{"settle", now, gateway, settle(r, final, false), nil})
		if left := m.free(account.Escrow, l.Value.Job); left != 100-want {
			t.Errorf("seed %d: the lease kept %v after a voucher of %v, want %v", seed, 100-left, v.Amount, want)
		}
	}
}
