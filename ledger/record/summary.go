package record

import (
	"crypto/sha256"
	"fmt"
)

// A Summary holds what the rules of reputation read from an entry.
type Summary struct {
	Kind   EntryType
	Author NodeID
	Job    Ref    // set for a job, a lease, a settlement and a close
	Lease  Ref    // set for a lease, a settlement, a cut and a check
	Party  NodeID // the tenant of a job, or the provider of a lease
	// These fields are set for a settlement.
	End  End
	Paid Amount
	Last bool

	Preempted bool        // set for a cut or a settlement that is not the provider's fault
	Result    CheckResult // set for a check
	// Entry is the whole entry, for the rare types that concern keys, members, parameters, verdicts and observations.
	Entry *Entry
}

// summaryHasEntry reports whether the Summary of an entry type includes the whole entry.
func summaryHasEntry(t EntryType) bool {
	switch t {
	case TypeRegister, TypeRotate, TypeVeto, TypeRevoke, TypeOwn, TypeParams, TypeResolve, TypeMembership, TypeRuling,
		TypeObservation, TypeEndorsement:
		return true
	}
	return false
}

// Summarize returns the summary of an entry whose body matches its type.
func Summarize(author NodeID, e Entry) Summary {
	s := Summary{Kind: e.Kind, Author: author}
	switch {
	case e.Job != nil:
		s.Job, s.Party = e.Job.Ref(), e.Job.By()
	case e.Lease != nil:
		s.Job, s.Lease, s.Party = e.Lease.Value.Job, e.Lease.Ref(), e.Lease.Value.Bid.By()
	case e.Settle != nil:
		r := &e.Settle.Receipt.Value
		s.Job, s.Lease, s.End, s.Paid, s.Last = r.Job, r.Lease, r.End, e.Settle.Voucher.Value.Amount, e.Settle.Last
		s.Preempted = e.Settle.Excused()
	case e.Cut != nil:
		s.Lease, s.Preempted = e.Cut.Lease, e.Cut.Preempted
	case e.Close != nil:
		s.Job = e.Close.Job
	case e.Check != nil:
		s.Lease, s.Result = e.Check.Lease, e.Check.Result
	case summaryHasEntry(e.Kind):
		s.Entry = new(e)
	}
	return s
}

// Skim returns the same summary as Summarize, straight from the signed bytes. It skips the signatures and unused fields
// of the frequent entry types, so use it only on a store that has been verified.
func Skim(raw Raw) (Summary, error) {
	s, failed := skim(raw)
	if !failed && !summaryHasEntry(s.Kind) && s.Kind.String() != "unknown" {
		return s, nil
	}
	e, err := OpenEntry(raw)
	if err != nil {
		return Summary{}, fmt.Errorf("skim: %w", err)
	}
	return Summarize(e.By(), e.Value), nil
}

func skim(raw Raw) (_ Summary, failed bool) {
	var k skimmer
	key, entry := k.signed(raw)
	s := Summary{Kind: EntryType(k.number(field(entry, 2))), Author: key.ID()}
	switch s.Kind {
	case TypeJob:
		job := k.bytes(field(entry, 11))
		tenant, _ := k.signed(job)
		s.Job, s.Party = sha256.Sum256(job), tenant.ID()
	case TypeLease:
		signed := k.bytes(field(entry, 12))
		_, lease := k.signed(signed)
		provider, _ := k.signed(k.bytes(field(lease, 1)))
		s.Job, s.Lease, s.Party = k.ref(field(lease, 2)), sha256.Sum256(signed), provider.ID()
	case TypeSettle:
		k.settle(&s, field(entry, 13))
	case TypeCut:
		cut := field(entry, 14)
		s.Lease, s.Preempted = k.ref(field(cut, 1)), field(cut, 2) != nil
	case TypeClose:
		s.Job = k.ref(field(field(entry, 15), 1))
	case TypeCheck:
		check := field(entry, 43)
		s.Lease, s.Result = k.ref(field(check, 2)), CheckResult(k.number(field(check, 4)))
	}
	return s, k.failed
}

// A skimmer reads single items of canonical CBOR. It remembers whether one was missing or had another type.
type skimmer struct{ failed bool }

func (k *skimmer) settle(s *Summary, settle []byte) {
	_, receipt := k.signed(k.bytes(field(settle, 1)))
	_, voucher := k.signed(k.bytes(field(settle, 2)))
	lease, outcome := field(receipt, 1), receipt // This is the layout of a legacyReceipt.
	if lease == nil {
		lease, outcome = field(receipt, 10), field(receipt, -65537)
	}
	s.Lease, s.Job, s.End = k.ref(lease), k.ref(field(outcome, 2)), End(k.number(field(outcome, 10)))
	s.Paid, s.Last = Amount(k.number(field(voucher, 4))), field(settle, 3) != nil
	s.Preempted = field(settle, 5) != nil || field(settle, 6) != nil
}

// signed returns the signer and the payload of a signed record.
func (k *skimmer) signed(raw []byte) (key PublicKey, payload []byte) {
	header, rest, ok := cutBytes(raw[min(2, len(raw)):])
	if !ok || len(header) < len(headerPrefix)+len(key) || len(rest) == 0 {
		k.failed = true
		return key, nil
	}
	return PublicKey(header[len(headerPrefix):]), k.bytes(rest[1:])
}

func (k *skimmer) bytes(item []byte) []byte {
	b, _, ok := cutBytes(item)
	k.failed = k.failed || !ok
	return b
}

func (k *skimmer) ref(item []byte) (r Ref) {
	b := k.bytes(item)
	k.failed = k.failed || len(b) != len(r)
	copy(r[:], b)
	return r
}

func (k *skimmer) number(item []byte) uint64 {
	major, n, _, ok := cutHead(item)
	k.failed = k.failed || !ok || major != 0
	return n
}

// field returns the bytes from the value of a label on, in the map with which b starts. It returns nil if there is
// none.
func field(b []byte, label int64) []byte {
	major, pairs, b, ok := cutHead(b)
	for ; ok && major == 5 && pairs > 0; pairs-- {
		sign, n, value, isKey := cutHead(b)
		switch {
		case !isKey:
			return nil
		case sign == 0 && int64(n) == label, sign == 1 && -1-int64(n) == label:
			return value
		}
		b, ok = skipItem(value)
	}
	return nil
}

// skipItem returns the bytes after the CBOR item with which b starts.
func skipItem(b []byte) (_ []byte, ok bool) {
	for items := uint64(1); items > 0; items-- {
		major, n, rest, ok := cutHead(b)
		if b = rest; !ok || major >= 2 && major <= 5 && n > uint64(len(b)) {
			return nil, false
		}
		switch major {
		case 2, 3:
			b = b[n:]
		case 4:
			items += n
		case 5:
			items += 2 * n
		}
	}
	return b, true
}
