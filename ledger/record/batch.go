package record

import (
	"bytes"
	"slices"
)

// OpenEntries decodes and verifies many entries. It is equivalent to calling Open on each one, but faster, because it
// verifies all signatures in one batch. Each result is valid only if the error at the same index is nil. The results
// alias the input, which the caller must not modify afterwards. If skipCache is set, signatures are verified even if
// this process has already created or verified them.
func OpenEntries(raws []Raw, skipCache bool) ([]Signed[Entry], []error) {
	out, errs := make([]Signed[Entry], len(raws)), make([]error, len(raws))
	q := verifyQueue{sigs: make([]signature, 0, 3*len(raws))} // Most entries carry at most three signatures.
	for i, raw := range raws {
		l, err := decodeUnverified[unverifiedEntry](raw)
		errs[i] = err
		if err == nil {
			q.recordIndex = i
			out[i] = enqueueEntry(&q, &l)
		}
	}
	verifyAll(q.sigs, errs, skipCache)
	return clearRejected(out, errs), errs
}

// OpenVouchers decodes many vouchers and verifies their signatures in one batch. Each result is valid only if the
// error at the same index is nil.
func OpenVouchers(raws []Raw) ([]Signed[Voucher], []error) {
	out, errs := make([]Signed[Voucher], len(raws)), make([]error, len(raws))
	sigs := make([]signature, 0, len(raws))
	for i, raw := range raws {
		l, err := decodeUnverified[Voucher](bytes.Clone(raw))
		errs[i] = err
		if err == nil {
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
	item []byte // the record's encoding as a nested CBOR item, if it is part of another record
}

// decodeUnverified strictly decodes raw without verifying its signature.
func decodeUnverified[T Record](raw Raw) (l unverifiedRecord[T], err error) {
	l.raw = raw
	l.signature, err = decodeRecord(raw, l.value.Type(), &l.value)
	return l, err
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

// signed wraps an unverified record in a Signed without checking the signature. The caller must verify the signature
// before the result leaves this package. The result aliases the record's bytes, which must not be modified.
func signed[T, U Record](l *unverifiedRecord[T], value U) Signed[U] {
	return Signed[U]{Value: value, Key: l.key, raw: l.raw}
}

// These types decode a record without verifying the signed records nested in it, so that those signatures can be
// verified later in one batch. Each type embeds the real record type and overrides the fields that contain
// signatures, by declaring fields with the same CBOR keys. A new entry type needs a change here only if it has nested
// signatures.
type (
	unverifiedEntry struct {
		Entry
		Approvals []unverifiedRecord[Approval]       `cbor:"9,keyasint,omitempty"`
		Job       *unverifiedRecord[Job]             `cbor:"11,keyasint,omitempty"`
		Lease     *unverifiedRecord[unverifiedLease] `cbor:"12,keyasint,omitempty"`
		Settle    *unverifiedSettle                  `cbor:"13,keyasint,omitempty"`
		Cancel    *unverifiedRecord[Cancel]          `cbor:"24,keyasint,omitempty"`
		Rotate    *unverifiedRotate                  `cbor:"26,keyasint,omitempty"`
		Revoke    *unverifiedRevoke                  `cbor:"28,keyasint,omitempty"`
		Own       *unverifiedOwn                     `cbor:"29,keyasint,omitempty"`
		Voucher   *unverifiedRecord[Voucher]         `cbor:"30,keyasint,omitempty"`
		Attest    *unverifiedRecord[Bench]           `cbor:"38,keyasint,omitempty"`
		Booking   *unverifiedBooking                 `cbor:"39,keyasint,omitempty"`
		Check     *unverifiedCheck                   `cbor:"43,keyasint,omitempty"`
		Join      *unverifiedRecord[Admission]       `cbor:"52,keyasint,omitempty"`
	}

	unverifiedLease struct {
		Lease
		Bid unverifiedRecord[Bid] `cbor:"1,keyasint"`
	}

	unverifiedSettle struct {
		Settle
		Receipt unverifiedRecord[Receipt] `cbor:"1,keyasint"`
		Voucher unverifiedRecord[Voucher] `cbor:"2,keyasint"`
	}

	unverifiedRotate struct {
		Rotate
		Next unverifiedRecord[Successor] `cbor:"1,keyasint"`
	}

	unverifiedRevoke struct {
		Revoke
		Next *unverifiedRecord[Successor] `cbor:"2,keyasint,omitempty"`
	}

	unverifiedOwn struct {
		Own
		Node *unverifiedRecord[Owned] `cbor:"1,keyasint,omitempty"`
	}

	unverifiedBooking struct {
		Booking
		Node   unverifiedRecord[Reservation] `cbor:"1,keyasint"`
		Tenant unverifiedRecord[Reservation] `cbor:"2,keyasint"`
	}

	unverifiedCheck struct {
		Check
		Call  *unverifiedRecord[KernelCall] `cbor:"9,keyasint,omitempty"`
		Order *unverifiedRecord[CheckOrder] `cbor:"20,keyasint,omitempty"`
	}
)

// A verifyQueue collects the signatures of a batch for verifyAll.
type verifyQueue struct {
	sigs        []signature
	recordIndex int // index in the batch of the record whose signatures are being added
}

// enqueue queues a record's signature for batch verification. It returns a Signed that combines this signature with
// the given decoded value. The result must not leave this package until the queue has been verified.
func (q *verifyQueue) enqueue[T, U Record](l *unverifiedRecord[T], value U) Signed[U] {
	l.recordIndex = q.recordIndex
	q.sigs = append(q.sigs, l.signature)
	return signed(l, value)
}

// enqueueOptional is like enqueue for an optional field. It returns nil if l is nil.
func (q *verifyQueue) enqueueOptional[T Record](l *unverifiedRecord[T]) *Signed[T] {
	if l == nil {
		return nil
	}
	return new(q.enqueue(l, l.value))
}

// enqueueEntry queues the signatures of an entry and of all records nested in it. It returns the complete entry,
// including those nested records.
func enqueueEntry(q *verifyQueue, l *unverifiedRecord[unverifiedEntry]) Signed[Entry] {
	v, e := &l.value, &l.value.Entry
	for i := range v.Approvals {
		a := &v.Approvals[i]
		e.Approvals = append(e.Approvals, q.enqueue(a, a.value))
	}
	e.Job = q.enqueueOptional(v.Job)
	e.Cancel = q.enqueueOptional(v.Cancel)
	e.Voucher = q.enqueueOptional(v.Voucher)
	e.Attest = q.enqueueOptional(v.Attest)
	e.Join = q.enqueueOptional(v.Join)
	if v.Lease != nil {
		x := &v.Lease.value
		x.Lease.Bid = q.enqueue(&x.Bid, x.Bid.value)
		e.Lease = new(q.enqueue(v.Lease, x.Lease))
	}
	if x := v.Settle; x != nil {
		e.Settle = &x.Settle
		e.Settle.Receipt = q.enqueue(&x.Receipt, x.Receipt.value)
		e.Settle.Voucher = q.enqueue(&x.Voucher, x.Voucher.value)
	}
	if x := v.Rotate; x != nil {
		e.Rotate = &x.Rotate
		e.Rotate.Next = q.enqueue(&x.Next, x.Next.value)
	}
	if x := v.Revoke; x != nil {
		e.Revoke = &x.Revoke
		e.Revoke.Next = q.enqueueOptional(x.Next)
	}
	if x := v.Own; x != nil {
		e.Own = &x.Own
		e.Own.Node = q.enqueueOptional(x.Node)
	}
	if x := v.Booking; x != nil {
		e.Booking = &x.Booking
		e.Booking.Node = q.enqueue(&x.Node, x.Node.value)
		e.Booking.Tenant = q.enqueue(&x.Tenant, x.Tenant.value)
	}
	if x := v.Check; x != nil {
		e.Check = &x.Check
		e.Check.Call = q.enqueueOptional(x.Call)
		e.Check.Order = q.enqueueOptional(x.Order)
	}
	return q.enqueue(l, *e)
}
