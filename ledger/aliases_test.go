package ledger_test

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

func TestQueryFollowsAnAccountThroughItsKeys(t *testing.T) {
	w := newFixture()
	l := w.open(t, vfs.NewMem())
	first, recovery, second := w.tenant, newKey(6), newKey(7)
	registration := record.Register{Key: public(first), Recovery: public(recovery)}
	id := registration.Account()
	successor := must(record.Sign(second, record.Successor{Account: id}))

	// The first job runs while its key registers, and the second belongs to the next key.
	apply(t, l, w.deposit(record.Credit))
	running, _ := w.completeJob()
	apply(t, l, running[:2]...)
	apply(t, l, w.entry(first, record.Entry{Kind: record.TypeRegister, Register: &registration}), running[2])
	revoke := record.Revoke{Account: id, Next: &successor}
	apply(t, l, w.entry(recovery, record.Entry{Kind: record.TypeRevoke, Revoke: &revoke}))
	w.tenant = second
	later, job := w.completeJob()
	apply(t, l, later...)
	other := record.Register{Key: public(w.provider), Recovery: public(newKey(8))}
	apply(t, l, w.entry(w.provider, record.Entry{Kind: record.TypeRegister, Register: &other}))

	for _, party := range []record.NodeID{id, public(first).ID(), public(second).ID()} {
		for q, want := range map[ledger.Query][]uint64{
			{}:                        {0, 1, 3, 4, 6, 8},
			{Reverse: true}:           {8, 6, 4, 3, 1, 0},
			{From: 3, Limit: 3}:       {3, 4, 6},
			{Job: job}:                {6, 8},
			{Kind: record.TypeSettle}: {4, 8},
			{Whole: true}:             {0, 1, 2, 3, 4, 6, 7, 8},
		} {
			q.Account = party
			var got []uint64
			for _, row := range rows(t, l, q) {
				got = append(got, row.Index)
				if row.Role&account.Payer == 0 {
					t.Errorf("%+v: entry %d has the roles %v, want the payer's", q, row.Index, row.Role)
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("%+v: got entries %v, want %v", q, got, want)
			}
		}
	}
	for q, want := range map[ledger.Query]int{
		{Author: id, Kind: record.TypeRegister}:                  1,
		{Author: public(first).ID(), Kind: record.TypeRegister}:  1,
		{Author: public(second).ID(), Kind: record.TypeRegister}: 0,
		{Node: other.Account(), Kind: record.TypeSettle}:         2,
		{Node: id, Kind: record.TypeSettle}:                      0,
	} {
		if got := len(rows(t, l, q)); got != want {
			t.Errorf("%+v: got %d entries, want %d", q, got, want)
		}
	}
	if got := must(l.Accounts(id, 1)); len(got) != 1 || got[0].Balance.Free() != record.Credit {
		t.Errorf("before the registration: got %+v, want the key's deposit", got)
	}
}
