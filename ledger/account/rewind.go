package account

import (
	"cmp"

	"idlemesh/ledger/record"
)

// maxRewinds is the limit that the ledger's time index sets.
const maxRewinds = 1<<16 - 2

// Rewinds returns how often ledger time has been set back.
func Rewinds(s State) (n uint32, err error) {
	err = s.Fact(Name{Kind: FactRewinds}, &n)
	return n, err
}

// rewind accepts a correction of ledger time, which package ledger carries out. The entry names the time that it
// corrects and its own number, so the keepers' approvals cannot be used later to backdate other entries.
func rewind(t entryContext, e record.Entry) (Effects, error) {
	r := *e.Rewind
	n, err := Rewinds(t)
	err = cmp.Or(err, requireLevel(t, record.LevelBilling, "setting ledger time back"),
		checkApprovals(t.originalMesh(), e))
	switch {
	case err != nil:
		return Effects{}, err
	case r.N != n+1 || r.N > maxRewinds:
		return Effects{}, rejectf(ErrEntry, "got rewind %d, want %d and at most %d", r.N, n+1, maxRewinds)
	case r.From != t.now:
		return Effects{}, rejectf(ErrEntry, "the rewind is for the ledger time %v, but it is %v", r.From.Time(), t.now.Time())
	case r.To >= r.From || r.To <= 0:
		return Effects{}, rejectf(ErrEntry, "a rewind must set ledger time back, to a time after 1970")
	}
	var f Effects
	f.setFact(FactRewinds, [32]byte{}, r.N)
	return f, nil
}
