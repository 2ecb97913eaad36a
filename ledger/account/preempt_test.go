package account_test

import (
	"errors"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// TestPreemptedCut: a task may make room as often as its job allows, and has as many attempts
// more.
func TestPreemptedCut(t *testing.T) {
	m := newMaps()
	j := checkTerms()
	j.Retries, j.Preemptions = 0, 2
	e := openEscrow(j, tenant)
	for _, err := range []error{m.post(mint, now, deposit(1000, "x")), m.post(tenant, now, e)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	attempt := func(n uint32) (record.Ref, error) {
		l, b := checkOffer(e.Job.Ref())
		l.Attempt = n
		x := lease(l, b)
		return x.Lease.Ref(), m.post(gateway, now, x)
	}
	cut := func(l record.Ref, preempted bool) error {
		return m.post(gateway, now, record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: l, Preempted: preempted}})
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
			t.Error("the lease cannot be cut any more")
		}
	}
	if _, err := attempt(4); !errors.Is(err, account.ErrEntry) {
		t.Errorf("an attempt after the last: %v", err)
	}
}
