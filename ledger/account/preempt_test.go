package account_test

import (
	"errors"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// TestPreemptedCut checks that a task can be preempted up to the limit set by its job, and that a preempted lease
// does not use up one of the task's attempts.
func TestPreemptedCut(t *testing.T) {
	m := newMemState()
	j := jobTerms()
	j.Retries, j.Preemptions = 0, 2
	e := jobEntry(j, tenant)
	for _, err := range []error{m.post(mint, now, deposit(1000, "x")), m.post(tenant, now, e)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	attempt := func(n uint32) (record.Ref, error) {
		l, b := leaseAndBid(e.Job.Ref())
		l.Attempt = n
		x := lease(l, b)
		return x.Lease.Ref(), m.post(gateway, now, x)
	}
	cut := func(l record.Ref, preempted bool) error {
		return m.post(gateway, now, record.Entry{
			Kind: record.TypeCut, Cut: &record.Cut{Lease: l, Preempted: preempted},
		})
	}
	for n := uint32(1); n <= 3; n++ {
		l, err := attempt(n)
		if err != nil {
			t.Fatalf("attempt %d: %v", n, err)
		}
		err = cut(l, true)
		if n <= 2 && err != nil || n == 3 && !errors.Is(err, account.ErrEntry) {
			t.Errorf("preemption %d of 2: %v", n, err)
		}
		if n == 3 && cut(l, false) != nil {
			t.Error("an ordinary cut failed after the preemption limit was reached")
		}
	}
	if _, err := attempt(4); !errors.Is(err, account.ErrEntry) {
		t.Errorf("an attempt after the last: %v", err)
	}
}
