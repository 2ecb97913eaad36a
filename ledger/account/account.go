// Package account implements the ledger's accounting rules: which balances an entry changes, and when it is rejected.
//
// Apply is a pure function of state, ledger time and entry. It does not depend on Pebble, so it can be fuzzed,
// checked against a reference model and run by an offline auditor. Package ledger stores what Apply returns, and no
// other code computes balances. The functions are safe for concurrent use; Owners and PaymentState are not.
//
// # Terms
//
//   - The holdback is the share of a provider's pay that vests over time. With its bond, it is the collateral for
//     fines.
//   - A lease is drawn if it is selected for a check, a recomputation. The draw is open until the verdict.
//   - A draw is delivered once the provider has uploaded the evidence that the check needs.
//   - A challenge opens a dispute about a payout, which the keepers decide.
//   - A level, such as LevelDelivery, is a version of the mesh's rules.
//   - A team is a mesh of invited members, in which nothing costs anything.
package account

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"strings"

	"idlemesh/ledger/record"
)

// A Kind identifies the purpose of an account. The numbers are stored and must never change.
type Kind uint8

// Account kinds. Only Mint may be overdrawn.
const (
	Tenant    Kind = iota + 1 // a party's spendable balance
	Escrow                    // a job's budget; the owner is the job's Ref
	Provider                  // a party's earnings
	Holdback                  // a provider's earnings that are withheld until they vest
	Stake                     // a party's security deposit (bond), which can be slashed
	Insurance                 // the mesh's fund of slashed credits; no owner
	Fees                      // the mesh's collected fees; no owner
	Mint                      // the source of all credits; no owner
)

var kinds = [...]string{Tenant: "tenant", Escrow: "escrow", Provider: "provider", Holdback: "holdback",
	Stake: "stake", Insurance: "insurance", Fees: "fees", Mint: "mint"}

// String returns the kind's name.
func (k Kind) String() string {
	if k < Tenant || k > Mint {
		return fmt.Sprintf("kind %d", uint8(k))
	}
	return kinds[k]
}

// ParseKind reads a kind's name.
func ParseKind(s string) (Kind, error) {
	for k, name := range kinds {
		if name == s && s != "" {
			return Kind(k), nil
		}
	}
	return 0, fmt.Errorf("%q is not a kind of account: want one of %s", s, strings.Join(kinds[1:], ", "))
}

// An ID identifies one account. The owner is a party, a job (for an escrow), or zero for the mesh's own accounts.
type ID struct {
	Kind  Kind     `cbor:"1,keyasint"`
	Owner [32]byte `cbor:"2,keyasint"`
}

// String returns "kind:owner" with the owner in base32, or just the kind if there is no owner.
func (id ID) String() string {
	if id.Owner == [32]byte{} {
		return id.Kind.String()
	}
	return id.Kind.String() + ":" + record.Ref(id.Owner).String()
}

// MarshalText returns the String form.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// A Balance holds an account's total debits and credits, each split into pending (on hold) and posted (final)
// amounts.
type Balance struct {
	DebitsPending  record.Amount `cbor:"1,keyasint" json:"debits_pending"`
	DebitsPosted   record.Amount `cbor:"2,keyasint" json:"debits_posted"`
	CreditsPending record.Amount `cbor:"3,keyasint" json:"credits_pending"`
	CreditsPosted  record.Amount `cbor:"4,keyasint" json:"credits_posted"`
}

// Free returns the amount that can still be spent. It is 0 if debits exceed credits, as they do for the mint.
func (b Balance) Free() record.Amount {
	out, carry := bits.Add64(uint64(b.DebitsPosted), uint64(b.DebitsPending), 0)
	if carry != 0 || uint64(b.CreditsPosted) < out {
		return 0
	}
	return b.CreditsPosted - record.Amount(out)
}

// posted returns the posted balance, including amounts that are reserved by pending debits.
func (b Balance) posted() record.Amount {
	return b.CreditsPosted - min(b.DebitsPosted, b.CreditsPosted)
}

// AppendBinary appends the 32 bytes that the ledger stores.
func (b Balance) AppendBinary(to []byte) ([]byte, error) {
	for _, a := range [...]record.Amount{b.DebitsPending, b.DebitsPosted, b.CreditsPending, b.CreditsPosted} {
		to = binary.BigEndian.AppendUint64(to, uint64(a))
	}
	return to, nil
}

// UnmarshalBinary reads what AppendBinary wrote.
func (b *Balance) UnmarshalBinary(p []byte) error {
	if len(p) != 32 {
		return fmt.Errorf("stored balance has %d bytes, want 32", len(p))
	}
	for i, a := range [...]*record.Amount{&b.DebitsPending, &b.DebitsPosted, &b.CreditsPending, &b.CreditsPosted} {
		*a = record.Amount(binary.BigEndian.Uint64(p[8*i:]))
	}
	return nil
}

// A Move is the operation that a Leg performs on its amount.
type Move uint8

// Operations of a Leg, modelled on a two-phase transfer.
const (
	Post    Move = iota + 1 // Post transfers the amount immediately.
	Reserve                 // Reserve puts the amount on hold, as a pending debit and a pending credit.
	Release                 // Release cancels an earlier hold without transferring anything.
)

// A Leg debits one account and credits another by the same amount, so every Leg balances by itself.
type Leg struct {
	Debit, Credit ID
	Amount        record.Amount
	Move          Move
}

// Charge returns the cost of the given work, rounded down and saturating at the largest Amount. The rate is in
// µcredits per hour of reference-GPU work. Callers pass cumulative work rather than increments, so rounding loses at
// most one µcredit in total.
func Charge(rate record.Amount, work record.Work) record.Amount {
	return record.Amount(record.MulDiv(uint64(rate), uint64(work), workPerHour))
}

// workPerHour is an hour of reference-GPU work, in nanoseconds.
const workPerHour = 3_600_000_000_000

// Price returns what a receipt for the given work costs. From LevelBilling on, it is Charge rounded up, so that a job
// does not become free by being split into short tasks.
func Price(level record.Level, rate record.Amount, work record.Work) record.Amount {
	price := Charge(rate, work)
	hi, lo := bits.Mul64(uint64(rate), uint64(work))
	if level >= record.LevelBilling && price < math.MaxUint64 && bits.Rem64(hi, lo, workPerHour) > 0 {
		price++
	}
	return price
}

// share returns the given fraction of an amount, rounded down. The fraction is in parts per million.
func share(a record.Amount, ppm uint32) record.Amount {
	return record.Amount(record.MulDiv(uint64(a), uint64(min(ppm, 1e6)), 1e6))
}

// errOverflow means that an account's total debits or credits no longer fit in 64 bits.
var errOverflow = errors.New("balance would overflow")

// apply returns the balance after applying one side of a leg, either the debit or the credit.
func (b Balance) apply(l Leg, debit bool) (Balance, error) {
	pending, posted := &b.CreditsPending, &b.CreditsPosted
	if debit {
		pending, posted = &b.DebitsPending, &b.DebitsPosted
	}
	var over uint64
	switch l.Move {
	case Post:
		*posted, over = add(*posted, l.Amount)
	case Reserve:
		*pending, over = add(*pending, l.Amount)
	case Release:
		var less uint64
		less, over = bits.Sub64(uint64(*pending), uint64(l.Amount), 0)
		*pending = record.Amount(less)
	}
	if over != 0 {
		return b, errOverflow
	}
	return b, nil
}

func add(a, b record.Amount) (record.Amount, uint64) {
	sum, carry := bits.Add64(uint64(a), uint64(b), 0)
	return record.Amount(sum), carry
}
