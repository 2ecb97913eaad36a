package record

import (
	"bytes"
	"slices"
)

// OpenEntries is like calling Open on each entry, but it verifies all signatures, including nested ones, in one
// cheaper batch. A result is valid if its error is nil. Results alias raws, which the caller must not modify
// afterwards. If skipCache is set, signatures are verified even if this process has already made or verified them.
func OpenEntries(raws []Raw, skipCache bool) ([]Signed[Entry], []error) {
	out, errs := make([]Signed[Entry], len(raws)), make([]error, len(raws))
	sigs := make([]signature, 0, 3*len(raws)) // Most entries carry at most three signatures.
	for i, raw := range raws {
		l, err := decodeUnverified[looseEntry](raw)
		if errs[i] = err; err == nil {
			sigs = signatures(sigs, i, &l)
			out[i] = entry(&l)
		}
	}
	verifyAll(sigs, errs, skipCache)
	return clearRejected(out, errs), errs
}

// OpenVouchers is like calling Open on each voucher, but it verifies the signatures in one batch. A result is valid
// if its error is nil.
func OpenVouchers(raws []Raw) ([]Signed[Voucher], []error) {
	out, errs := make([]Signed[Voucher], len(raws)), make([]error, len(raws))
	sigs := make([]signature, 0, len(raws))
	for i, raw := range raws {
		l, err := decodeUnverified[Voucher](bytes.Clone(raw))
		if errs[i] = err; err == nil {
			l.recordIndex = i
			sigs, out[i] = append(sigs, l.signature), signed(&l, l.value)
		}
	}
	verifyAll(sigs, errs, false)
	return clearRejected(out, errs), errs
}

// clearRejected zeroes the records that have an error, so that callers never see unverified data.
func clearRejected[T Record](out []Signed[T], errs []error) []Signed[T] {
	for i, err := range errs {
		if err != nil {
			out[i] = Signed[T]{}
		}
	}
	return out
}

// verifyAll batch-verifies sigs. If the batch fails, it verifies them one by one and sets the error of each record
// that has an invalid signature.
func verifyAll(sigs []signature, errs []error, skipCache bool) {
	if !skipCache {
		sigs = slices.DeleteFunc(sigs, func(s signature) bool { return s.cached })
	}
	if batchVerify(sigs) {
		return
	}
	for _, s := range sigs {
		if !s.verifies() {
			errs[s.recordIndex] = ErrSignature
		}
	}
}

// A signature holds the inputs of one signature verification.
type signature struct {
	key PublicKey
	envelope
	cached      bool // found in the verification cache
	recordIndex int  // index of the enclosing record in its batch
}

// verifies reports whether this single signature is valid.
func (s signature) verifies() bool { return s.key.Verify(s.message(), s.Signature) }

// An unverifiedRecord is a decoded record whose signature has not been checked yet. It never leaves this package.
type unverifiedRecord[T Record] struct {
	value T
	signature
	raw  Raw    // the whole record
	item []byte // the CBOR item that embedded the record in another
}

// MarshalCBOR returns the CBOR item that the record was decoded from, which is already canonical.
func (l *unverifiedRecord[T]) MarshalCBOR() ([]byte, error) { return l.item, nil }

// UnmarshalCBOR decodes an embedded record without verifying its signature.
func (l *unverifiedRecord[T]) UnmarshalCBOR(b []byte) (err error) {
	raw, err := embedded(b)
	if err != nil {
		return err
	}
	*l, err = decodeUnverified[T](raw)
	l.item = b
	return err
}

// signed converts l to a Signed, which must not leave the package until l's signature is verified. The result aliases
// l's bytes, so they must not be modified.
func signed[T, U Record](l *unverifiedRecord[T], value U) Signed[U] {
	return Signed[U]{Value: value, Key: l.key, raw: l.raw}
}

// The loose twins of the records that have signed ones inside; a test holds them equal.
type (
	looseEntry struct {
		V      uint16    `cbor:"1,keyasint"`
		Kind   EntryType `cbor:"2,keyasint"`
		Stream Ref       `cbor:"3,keyasint,omitzero"`
		Seq    uint64    `cbor:"4,keyasint"`
		Idem   Ref       `cbor:"5,keyasint"`

		Approvals []unverifiedRecord[Approval] `cbor:"9,keyasint,omitempty"`

		Deposit *Deposit                      `cbor:"10,keyasint,omitempty"`
		Job     *unverifiedRecord[Job]        `cbor:"11,keyasint,omitempty"`
		Lease   *unverifiedRecord[looseLease] `cbor:"12,keyasint,omitempty"`
		Settle  *looseSettle                  `cbor:"13,keyasint,omitempty"`
		Cut     *Cut                          `cbor:"14,keyasint,omitempty"`
		Close   *Close                        `cbor:"15,keyasint,omitempty"`

		Transfer *Transfer `cbor:"16,keyasint,omitempty"`
		Withdraw *Withdraw `cbor:"17,keyasint,omitempty"`
		Confirm  *Confirm  `cbor:"18,keyasint,omitempty"`
		Stake    *Stake    `cbor:"19,keyasint,omitempty"`
		Unstake  *Unstake  `cbor:"20,keyasint,omitempty"`
		Vest     *Vest     `cbor:"21,keyasint,omitempty"`
		Reward   *Reward   `cbor:"22,keyasint,omitempty"`
		TopUp    *TopUp    `cbor:"23,keyasint,omitempty"`

		Cancel   *unverifiedRecord[Cancel] `cbor:"24,keyasint,omitempty"`
		Register *Register                 `cbor:"25,keyasint,omitempty"`
		Rotate   *looseRotate              `cbor:"26,keyasint,omitempty"`
		Veto     *Veto                     `cbor:"27,keyasint,omitempty"`
		Revoke   *looseRevoke              `cbor:"28,keyasint,omitempty"`
		Own      *looseOwn                 `cbor:"29,keyasint,omitempty"`

		Voucher  *unverifiedRecord[Voucher] `cbor:"30,keyasint,omitempty"`
		Delegate *Delegation                `cbor:"31,keyasint,omitempty"`
		Adopt    *Adopt                     `cbor:"32,keyasint,omitempty"`
		Change   *Change                    `cbor:"33,keyasint,omitempty"`

		Evidence  *Evidence  `cbor:"34,keyasint,omitempty"`
		Challenge *Challenge `cbor:"35,keyasint,omitempty"`
		Answer    *Answer    `cbor:"36,keyasint,omitempty"`
		Resolve   *Resolve   `cbor:"37,keyasint,omitempty"`

		Attest *unverifiedRecord[Bench] `cbor:"38,keyasint,omitempty"`

		Booking    *looseBooking `cbor:"39,keyasint,omitempty"`
		BookingEnd *BookingEnd   `cbor:"40,keyasint,omitempty"`
	}

	looseBooking struct {
		Node   unverifiedRecord[Reservation] `cbor:"1,keyasint"`
		Tenant unverifiedRecord[Reservation] `cbor:"2,keyasint"`
	}

	looseLease struct {
		Bid     unverifiedRecord[Bid] `cbor:"1,keyasint"`
		Job     Ref                   `cbor:"2,keyasint"`
		Shard   uint32                `cbor:"3,keyasint"`
		Attempt uint32                `cbor:"4,keyasint"`
		Epoch   uint32                `cbor:"5,keyasint"`
		Rate    Amount                `cbor:"6,keyasint"`
		Reserve Amount                `cbor:"7,keyasint"`
		Beacon  Ref                   `cbor:"8,keyasint,omitzero"`
	}

	looseSettle struct {
		Receipt unverifiedRecord[Receipt] `cbor:"1,keyasint"`
		Voucher unverifiedRecord[Voucher] `cbor:"2,keyasint"`
		Last    bool                      `cbor:"3,keyasint,omitempty"`
	}

	looseRotate struct {
		Next unverifiedRecord[Successor] `cbor:"1,keyasint"`
	}

	looseRevoke struct {
		Account NodeID                       `cbor:"1,keyasint"`
		Next    *unverifiedRecord[Successor] `cbor:"2,keyasint,omitempty"`
	}

	looseOwn struct {
		Node *unverifiedRecord[Owned] `cbor:"1,keyasint,omitempty"`
		Let  NodeID                   `cbor:"2,keyasint,omitzero"`
	}
)

// Type implements Record.
func (looseEntry) Type() Type { return Entry{}.Type() }

// Type implements Record.
func (looseLease) Type() Type { return Lease{}.Type() }

// signatures appends the entry's own and those inside. The entry is the i-th of its batch.
func signatures(out []signature, i int, l *unverifiedRecord[looseEntry]) []signature {
	first, e := len(out), &l.value
	out = append(out, l.signature)
	for _, a := range e.Approvals {
		out = append(out, a.signature)
	}
	if e.Job != nil {
		out = append(out, e.Job.signature)
	}
	if e.Lease != nil {
		out = append(out, e.Lease.signature, e.Lease.value.Bid.signature)
	}
	if e.Settle != nil {
		out = append(out, e.Settle.Receipt.signature, e.Settle.Voucher.signature)
	}
	if e.Cancel != nil {
		out = append(out, e.Cancel.signature)
	}
	if e.Voucher != nil {
		out = append(out, e.Voucher.signature)
	}
	if e.Attest != nil {
		out = append(out, e.Attest.signature)
	}
	if e.Booking != nil {
		out = append(out, e.Booking.Node.signature, e.Booking.Tenant.signature)
	}
	if e.Rotate != nil {
		out = append(out, e.Rotate.Next.signature)
	}
	if e.Revoke != nil && e.Revoke.Next != nil {
		out = append(out, e.Revoke.Next.signature)
	}
	if e.Own != nil && e.Own.Node != nil {
		out = append(out, e.Own.Node.signature)
	}
	for n := range out[first:] {
		out[first+n].recordIndex = i
	}
	return out
}

// entry is the entry, once all its signatures have been verified.
func entry(l *unverifiedRecord[looseEntry]) Signed[Entry] {
	v := &l.value
	e := Entry{V: v.V, Kind: v.Kind, Stream: v.Stream, Seq: v.Seq, Idem: v.Idem, Deposit: v.Deposit, Cut: v.Cut, Close: v.Close,
		Transfer: v.Transfer, Withdraw: v.Withdraw, Confirm: v.Confirm, Stake: v.Stake, Unstake: v.Unstake, Vest: v.Vest,
		Reward: v.Reward, TopUp: v.TopUp, Register: v.Register, Veto: v.Veto,
		Voucher: whole(v.Voucher), Delegate: v.Delegate, Adopt: v.Adopt, Change: v.Change, Evidence: v.Evidence,
		Challenge: v.Challenge, Answer: v.Answer, Resolve: v.Resolve, BookingEnd: v.BookingEnd}
	for i := range v.Approvals {
		a := &v.Approvals[i]
		e.Approvals = append(e.Approvals, signed(a, a.value))
	}
	e.Job = whole(v.Job)
	if v.Lease != nil {
		b := &v.Lease.value
		lease := signed(v.Lease, Lease{
			Bid: signed(&b.Bid, b.Bid.value), Job: b.Job, Shard: b.Shard, Attempt: b.Attempt, Epoch: b.Epoch,
			Rate: b.Rate, Reserve: b.Reserve, Beacon: b.Beacon,
		})
		e.Lease = &lease
	}
	if s := v.Settle; s != nil {
		e.Settle = &Settle{Receipt: signed(&s.Receipt, s.Receipt.value), Voucher: signed(&s.Voucher, s.Voucher.value), Last: s.Last}
	}
	if b := v.Booking; b != nil {
		e.Booking = &Booking{Node: *whole(&b.Node), Tenant: *whole(&b.Tenant)}
	}
	e.Cancel, e.Attest = whole(v.Cancel), whole(v.Attest)
	keysOf(v, &e)
	return signed(l, e)
}

// whole is what p is once its signature has been verified; nil stays nil.
func whole[T Record](p *unverifiedRecord[T]) *Signed[T] {
	if p == nil {
		return nil
	}
	s := signed(p, p.value)
	return &s
}

// keysOf fills in the bodies about keys.
func keysOf(v *looseEntry, e *Entry) {
	if v.Rotate != nil {
		e.Rotate = &Rotate{Next: *whole(&v.Rotate.Next)}
	}
	if v.Revoke != nil {
		e.Revoke = &Revoke{Account: v.Revoke.Account, Next: whole(v.Revoke.Next)}
	}
	if v.Own != nil {
		e.Own = &Own{Node: whole(v.Own.Node), Let: v.Own.Let}
	}
}
