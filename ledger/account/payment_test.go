package account_test

import (
	"math"
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// This rate is one credit per second of work.
var paymentTerms = account.PaymentTerms{Rate: 3600 * record.Credit, Reserve: 100 * record.Credit, Interval: 1000}

func TestPaymentAction(t *testing.T) {
	credit := paymentTerms
	credit.Credit = 5000
	for name, tc := range map[string]struct {
		p    account.PaymentTerms
		now  record.Millis
		work record.Work // total work done so far
		want account.Action
	}{
		"idle":                    {paymentTerms, 90_000, 0, account.Continue},
		"within the interval":     {paymentTerms, 1000, 1e9, account.Continue},
		"a voucher is missing":    {paymentTerms, 1001, 1e9, account.Unpaid},
		"within the grace period": {credit, 6000, 6e9, account.Continue},
		"after the grace period":  {credit, 6001, 6e9, account.Unpaid},
		"just below the reserve":  {paymentTerms, 10, 100e9 - 1, account.Continue},
		"the reserve is used up":  {paymentTerms, 10, 100e9, account.Spent},
		"maximum work":            {paymentTerms, 10, math.MaxUint64, account.Spent},
		"used up and unpaid":      {paymentTerms, 5000, 100e9, account.Spent},
	} {
		var tab account.PaymentState
		tab.Claim(0, min(tc.work, 1e8))
		tab.Claim(tc.now, tc.work)
		if got := tab.Action(tc.p, tc.now, tc.work); got != tc.want {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}

func TestPay(t *testing.T) {
	last := record.Voucher{N: 4, Amount: 4 * record.Credit, Work: 4e9}
	for name, tc := range map[string]struct {
		claimed, most record.Work
		last          record.Voucher
		want          record.Amount
		ok            bool
	}{
		"normal progress":             {5e9, 6e9, last, 5 * record.Credit, true},
		"no progress":                 {4e9, 6e9, last, 4 * record.Credit, false},
		"backwards":                   {3e9, 6e9, last, 4 * record.Credit, false},
		"more than the device can do": {6e9 + 1, 6e9, last, 4 * record.Credit, false},
		"above the reserve":           {500e9, 600e9, last, 100 * record.Credit, true},
		"voucher number exhausted":    {5e9, 6e9, record.Voucher{N: math.MaxUint32}, 0, false},
	} {
		v, ok := paymentTerms.Pay(tc.claimed, tc.most, tc.last)
		if ok != tc.ok || v.Amount != tc.want || ok && v.N != tc.last.N+1 {
			t.Errorf("%s: %+v, %v", name, v, ok)
		}
	}
}

func TestAcceptVoucher(t *testing.T) {
	last := record.Voucher{Lease: record.Ref{1}, Epoch: 1, N: 4, Amount: 4 * record.Credit, Work: 4e9}
	good := record.Voucher{Lease: record.Ref{1}, Epoch: 1, N: 5, Amount: 5 * record.Credit, Work: 5e9}
	for name, tc := range map[string]struct {
		change func(*record.Voucher)
		want   bool
	}{
		"good":                  {func(*record.Voucher) {}, true},
		"after a gap":           {func(v *record.Voucher) { v.N = 99 }, true},
		"replayed":              {func(v *record.Voucher) { *v = last }, false},
		"of another lease":      {func(v *record.Voucher) { v.Lease = record.Ref{2} }, false},
		"of another epoch":      {func(v *record.Voucher) { v.Epoch = 2 }, false},
		"less work than before": {func(v *record.Voucher) { v.Work = 4e9 - 1 }, false},
		"underpays its work":    {func(v *record.Voucher) { v.Amount-- }, false},
		"above the reserve":     {func(v *record.Voucher) { v.Amount = 101 * record.Credit }, false},
	} {
		v, tab := good, account.PaymentState{Paid: last}
		tc.change(&v)
		if got := tab.Accept(paymentTerms, v); got != tc.want || (tab.Paid == v) != (got || v == last) {
			t.Errorf("%s: accepted = %v, last paid voucher is %+v", name, got, tab.Paid)
		}
	}
}

// TestCheatingLossIsBounded simulates runs in 100 ms steps. At a random time, one party cheats: the provider stops
// working, or the payer stops paying in full. The honest party must lose no more than the value of one payment
// interval plus the grace period.
func TestCheatingLossIsBounded(t *testing.T) {
	const seed = 7
	r := rand.New(rand.NewPCG(seed, 0))
	for game := range 2000 {
		p := paymentTerms
		p.Interval = 1000 + record.Millis(r.IntN(5))*1000
		p.Credit = record.Millis(r.IntN(3)) * 2000
		stopPay, stopWork, underpay := record.Millis(r.IntN(60_000)), record.Millis(r.IntN(60_000)), game%2 == 0
		var (
			done, acknowledged record.Work // actual work, and the work that the payer acknowledges
			v                  record.Voucher
			tab                account.PaymentState
		)
		for now := record.Millis(0); now < 80_000; now += 100 {
			if tab.Action(p, now, done) == account.Continue && now < stopWork {
				done += 100e6 // The device is as fast as the reference GPU.
			}
			tab.Claim(now, done)
			// The provider reports once per interval, and not at all after it stops.
			if now%p.Interval != 0 || now >= stopWork {
				continue
			}
			acknowledged = done
			if now >= stopPay {
				if !underpay {
					continue
				}
				acknowledged = v.Work + 1
			}
			if next, ok := p.Pay(acknowledged, record.Work(now+100)*1e6, v); ok && tab.Accept(p, next) {
				v = next
			}
		}
		lost := account.Charge(p.Rate, done) - v.Amount
		if most := account.Charge(p.Rate, record.Work(p.Interval+p.Credit+1200)*1e6); lost > most {
			t.Fatalf("seed %d, game %d: the provider lost %v, at most %v", seed, game, lost, most)
		}
		if v.Amount > account.Charge(p.Rate, done) {
			t.Fatalf("seed %d, game %d: %v is paid for work of %v ms", seed, game, v.Amount, done)
		}
	}
}
