package ledger_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// rewind returns an entry with the keeper's approval.
func (w *fixture) rewind(r record.Rewind) record.Entry {
	e := record.Entry{V: 1, Kind: record.TypeRewind, Rewind: &r}
	approval := must(record.Sign(w.keeper, record.Approval{Matter: must(record.Matter(w.mesh.Value, e))}))
	e.Approvals = append(e.Approvals, approval)
	return e
}

func (w *fixture) upgrade() record.Raw {
	return w.entry(w.mint, record.Entry{Kind: record.TypeUpgrade, Upgrade: &record.Upgrade{Level: record.LevelBilling}})
}

func TestRewindIsRejected(t *testing.T) {
	w := newFixture()
	l := w.open(t, vfs.NewMem())
	right := w.now
	w.now = right.Add(time.Hour)
	apply(t, l, w.deposit(1))
	good := record.Rewind{N: 1, From: l.Time(), To: record.At(right)}
	w.now = right
	reject := func(what string, e record.Entry, want error) {
		t.Helper()
		if err := must(l.Apply([]record.Raw{w.entry(w.keeper, e)}))[0].Err; !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", what, err, want)
		}
		w.seq[public(w.keeper).ID()]--
	}
	reject("below its feature level", w.rewind(good), account.ErrEntry)
	apply(t, l, w.upgrade())
	reject("without approvals", record.Entry{Kind: record.TypeRewind, Rewind: &good}, account.ErrAuthor)
	reject("from another time", w.rewind(record.Rewind{N: 1, From: good.From - 1, To: good.To}), account.ErrEntry)
	reject("forwards", w.rewind(record.Rewind{N: 1, From: good.From, To: good.From + 1}), account.ErrEntry)
	reject("out of turn", w.rewind(record.Rewind{N: 2, From: good.From, To: good.To}), account.ErrEntry)
	apply(t, l, w.entry(w.keeper, w.rewind(good)))
	if l.Time() != good.To {
		t.Errorf("ledger time is %d, want %d", l.Time(), good.To)
	}
	w.now = good.From.Time()
	reject("again, when its time has come", w.rewind(good), account.ErrEntry)
}

// TestTimeQueriesAcrossRewinds moves the clock in both directions, and compares queries by time with a scan. The ledger
// must also verify, and reopen with the same time.
func TestTimeQueriesAcrossRewinds(t *testing.T) {
	w, files, rng := newFixture(), vfs.NewMem(), rand.New(rand.NewPCG(1, 2))
	l, start, rewinds := w.open(t, files), w.now, uint32(0)
	randomTime := func() time.Time { return start.Add(time.Duration(rng.IntN(20*60)) * time.Second) }
	apply(t, l, w.upgrade())
	for range 60 {
		batch := []record.Raw{w.deposit(1)}
		if w.now = randomTime(); record.At(w.now) < l.Time() {
			rewinds++
			batch = append(batch, w.entry(w.keeper, w.rewind(record.Rewind{N: rewinds, From: l.Time(), To: record.At(w.now)})))
		}
		if rng.IntN(2) == 0 {
			batch = append(batch, w.deposit(1))
		}
		apply(t, l, batch...)
		if l.Time() != record.At(w.now) {
			t.Fatalf("ledger time is %v, want %v", l.Time().Time(), w.now)
		}
		if rng.IntN(8) == 0 {
			must(0, l.Close())
			l = w.open(t, files)
		}
	}
	indexes := func(q ledger.Query, keep func(ledger.Row) bool) (all []uint64) {
		for row, err := range l.Query(t.Context(), q) {
			if keep(must(row, err)) {
				all = append(all, row.Index)
			}
		}
		return all
	}
	for i := range 200 {
		q := ledger.Query{Reverse: i%2 == 0, Kind: record.EntryType(i / 2 % 2)}
		since, until := record.At(randomTime()), record.At(randomTime())
		want := indexes(q, func(r ledger.Row) bool { return r.Time >= since && r.Time < until })
		q.Since, q.Until, q.Limit = since, until, 25
		if got := indexes(q, func(ledger.Row) bool { return true }); !slices.Equal(got, want[:min(len(want), 25)]) {
			t.Fatalf("query %+v = %v, want %v", q, got, want)
		}
	}
	if _, err := l.Rebuild(t.Context(), "rebuilt", nil); err != nil || rewinds < 10 {
		t.Errorf("Rebuild after %d rewinds: %v", rewinds, err)
	}
	must(l.Verify(t.Context(), nil))
}
