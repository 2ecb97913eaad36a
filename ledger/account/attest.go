package account

import "idlemesh/ledger/record"

// Limits on the timestamp of an attested benchmark, in milliseconds relative to ledger time.
const (
	maxBenchAge  = 30 * dayMillis // maximum age
	maxBenchSkew = 3_600_000      // maximum time in the future, to allow for the node's clock skew
)

// attest stores a node's device benchmark in the ledger. Posting one costs nothing, so three rules prevent spam. A
// node may post only its own benchmark, the benchmark must be recent, and the limit is one per UTC day.
func attest(t entryContext, signed record.Signed[record.Bench]) (Effects, error) {
	b, name, today := signed.Value, Name{FactAttested, t.by}, Day(t.now)
	var last uint32
	if err := t.Fact(name, &last); err != nil {
		return Effects{}, err
	}
	switch {
	case signed.By() != t.by:
		return Effects{}, rejectf(ErrAuthor, "a node may attest only its own benchmark")
	case last == today:
		return Effects{}, rejectf(ErrDuplicate, "%s has already attested today", t.by.Short())
	case b.At < t.now-maxBenchAge || b.At > t.now+maxBenchSkew:
		return Effects{}, rejectf(ErrEntry, "benchmark time %v is more than 30 days ago or in the future", b.At.Time())
	case b.FLOPS == 0 || b.Bandwidth == 0:
		return Effects{}, rejectf(ErrEntry, "no speed was measured")
	case len(b.Model) > maxText || len(b.Backend) > maxText || len(b.Hardware) > 2*maxText:
		return Effects{}, rejectf(ErrEntry, "model and backend are limited to %d bytes, hardware to %d",
			maxText, 2*maxText)
	}
	f := Effects{Parties: []Party{{t.by, Seller}}}
	f.setFact(name.Kind, name.Of, today)
	return f, nil
}
