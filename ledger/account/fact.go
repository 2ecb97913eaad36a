package account

import (
	"crypto/sha256"

	"idlemesh/ledger/record"
)

// A Name is the key of a fact. Facts are the stored state other than balances, jobs, tasks and leases.
type Name struct {
	Kind FactKind
	Of   [32]byte // an account, or a hash
}

// A FactKind identifies the type of a fact. The numbers are stored and must never change.
type FactKind uint8

// Kinds of facts. Each comment gives the key and then the type of the value.
const (
	FactUsed       FactKind = iota + 1 // hash of an external reference → bool
	FactVesting                        // account → Vesting
	FactLeaving                        // account → Unbonding
	FactWithdrawal                     // withdrawal → Withdrawal
	FactKey                            // key → KeyState
	FactHolder                         // registered account → Holder
	FactOwner                          // owned account → the owner's record.NodeID
	FactDelegation                     // hash of job and gateway → Mandate
	FactParams                         // zero key → the mesh's parameter Schedule
	FactDispute                        // lease → Dispute
	FactAttested                       // node → Day of its last attestation, a uint32
	FactBooking                        // reservation → booking
	FactCalendar                       // node → windows of its open reservations
)

// A Fact is a key-value pair that an entry writes to the state. The value must be encodable with record.Encode.
type Fact struct {
	Name  Name
	Value any
}

// A Vesting is the vesting schedule of an account's holdback, oldest day first.
type Vesting struct {
	Days []VestDay `cbor:"1,keyasint"`
}

// A VestDay is the holdback from one day's payouts. It vests linearly over the following Span days.
type VestDay struct {
	Day  uint32        `cbor:"1,keyasint" json:"day"`  // days since the Unix epoch
	Span uint32        `cbor:"2,keyasint" json:"span"` // vesting period in days
	Held record.Amount `cbor:"3,keyasint" json:"held"` // amount originally held back
	Left record.Amount `cbor:"4,keyasint" json:"left"` // amount not yet paid out or slashed
}

// An Unbonding lists the parts of an account's bond that are being withdrawn, oldest first.
type Unbonding struct {
	Parts []UnbondingPart `cbor:"1,keyasint"`
}

// An UnbondingPart is an unstaked amount that becomes payable at ledger time Ripe.
type UnbondingPart struct {
	Amount record.Amount `cbor:"1,keyasint" json:"amount"`
	Ripe   record.Millis `cbor:"2,keyasint" json:"ripe"`
}

// A Withdrawal is the stored state of a pending or completed withdrawal.
type Withdrawal struct {
	From   ID            `cbor:"1,keyasint"`
	Amount record.Amount `cbor:"2,keyasint"`
	Ended  bool          `cbor:"3,keyasint,omitempty"`
}

// setFact adds a fact to the state that the entry writes.
func (f *Effects) setFact(kind FactKind, of [32]byte, value any) {
	f.Facts = append(f.Facts, Fact{Name{kind, of}, value})
}

// useReference marks an external reference as used, or fails if it already is. Each entry type has its own namespace
// of references; deposits are tracked separately by State.Deposited.
func (f *Effects) useReference(s State, kind record.EntryType, external string) error {
	if external == "" || len(external) > maxText {
		return rejectf(ErrEntry, "external reference of %d bytes: want 1 to %d", len(external), maxText)
	}
	name := Name{FactUsed, sha256.Sum256([]byte(kind.String() + ":" + external))}
	var used bool
	if err := s.Fact(name, &used); err != nil {
		return err
	}
	if used {
		return rejectf(ErrDuplicate, "external reference %q was already used by a %v", external, kind)
	}
	f.setFact(name.Kind, name.Of, true)
	return nil
}
