package account

import (
	"crypto/sha256"
	"slices"

	"idlemesh/ledger/record"
)

// A Name is the key under which a fact is stored. A fact is any item of ledger state that is not a balance, job, task
// or lease.
type Name struct {
	Kind FactKind
	Of   [32]byte // an account, or a hash
}

// A FactKind identifies the type of a fact. The numbers are stored and must never change.
type FactKind uint8

// These are the kinds of facts that the ledger stores.
const (
	// FactUsed marks an external reference as used. The key is the reference's hash, and the value is a bool.
	FactUsed       FactKind = iota + 1
	FactVesting             // FactVesting stores an account's vesting schedule, as a Vesting.
	FactLeaving             // FactLeaving stores an account's pending stake withdrawals, as an Unbonding.
	FactWithdrawal          // FactWithdrawal stores the state of one withdrawal, as a Withdrawal.
	FactKey                 // FactKey stores which account a signing key belongs to, as a KeyState.
	FactHolder              // FactHolder stores the keys of a registered account, as a Holder.
	FactOwner               // FactOwner stores the owner of a node's account, as a record.NodeID.
	// FactDelegation stores a gateway's spending limits for a job, as a Mandate. The key is a hash of the job and the
	// gateway.
	FactDelegation
	// FactParams stores the mesh's parameters, as a Schedule. There is only one such fact, and its key is zero.
	FactParams
	FactDispute // FactDispute stores the state of a challenged lease, as a Dispute.
	// FactAttested stores the day on which a node last posted a benchmark, as a uint32 count of days since the Unix
	// epoch.
	FactAttested
	FactBooking  // FactBooking stores the state of one device reservation, as a booking struct.
	FactCalendar // FactCalendar stores the time windows of a node's open reservations.
	// FactLevel stores the mesh's feature level after an upgrade, as a record.Level. Its key is zero.
	FactLevel
	// FactMembers stores the last membership change, as a record.Membership. Its key is zero.
	FactMembers
	FactFormerKeeper // FactFormerKeeper marks a node that was removed from the keepers, as a bool.
	FactFinding      // FactFinding stores the state of a lease that failed its check, as a Finding.
	FactOpenFindings // FactOpenFindings counts the findings against an account that await a ruling, as a uint32.
	FactBan          // FactBan stores the last ban of an account or a module. The zero key holds the number of bans.
	FactObserved     // FactObserved stores which periods a gateway has reported on.
	FactUptime       // FactUptime stores the state of uptime rewards.
	// FactWrites stores how many entries an account has caused today, as a dailyWrites. The zero key stands for all
	// nodes without credits.
	FactWrites
	FactAwaitedChecks // FactAwaitedChecks counts an account's drawn leases without a check, as an awaitedChecks.
	FactCheckFunds    // FactCheckFunds stores what can be spent on checking a provider's account, as a CheckFunds.
	FactInvitation    // FactInvitation stores an invitation under the ID of its key, as an Invitation.
	FactInvited       // FactInvited marks an account that has joined with an invitation, as a bool.
	FactName          // FactName stores an account's name, as a string.
	FactExchange      // FactExchange stores the record.ExchangeTerms in force. Its key is zero.
	FactDebt          // FactDebt stores what an account owes after a chargeback, as a record.Amount.
	// FactPurchased stores how much of a balance was bought from the exchange, as a record.Amount. Its key comes from
	// ID.FactKey.
	FactPurchased
	// FactInvitedCredits stores how much of a balance comes from invitations, as an Invited. Its key comes from
	// ID.FactKey, and the zero key holds all that invitations have granted.
	FactInvitedCredits
	FactRewinds // FactRewinds counts the Rewind entries, as a uint32. Its key is zero.
	FactDraw    // FactDraw stores the state of a lease that was drawn from LevelDelivery on, as a Draw.
	FactDraws   // FactDraws stores the totals of an account's draws that have no verdict, as an OpenDraws.
	// FactPurchase stores what the mint can still charge back of a purchase from LevelDelivery on, as a purchase struct.
	// The key is the hash of the deposit's external reference.
	FactPurchase
	FactRestrictions // FactRestrictions stores what a team's operators have decided about an account, as Restrictions.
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

// A VestDay is the part of one day's payouts that was withheld from a provider. That amount becomes payable (vests)
// linearly, over the number of days in the Span field.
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

// An UnbondingPart is one pending stake withdrawal. Its Ripe field is the ledger time at which the amount can be paid
// out.
type UnbondingPart struct {
	Amount record.Amount `cbor:"1,keyasint" json:"amount"`
	Ripe   record.Millis `cbor:"2,keyasint" json:"ripe"`
}

// A Withdrawal is the stored state of a pending or completed withdrawal.
type Withdrawal struct {
	From   ID            `cbor:"1,keyasint"`
	Amount record.Amount `cbor:"2,keyasint"`
	Ended  bool          `cbor:"3,keyasint,omitempty"`
	// Purchased is the part of Amount that was bought from the exchange, or earned from such credits.
	Purchased record.Amount  `cbor:"4,keyasint,omitempty"`
	Payout    *record.Payout `cbor:"5,keyasint,omitempty"` // set once the exchange may pay
	// Invited is the part of Amount that was earned from invitations' credits. It needs LevelBilling.
	Invited record.Amount `cbor:"6,keyasint,omitempty"`
}

// setFact adds a fact to the state that the entry writes. It replaces a value that an earlier rule has set.
func (f *Effects) setFact(kind FactKind, of [32]byte, value any) {
	if i := slices.IndexFunc(f.Facts, func(x Fact) bool { return x.Name == Name{kind, of} }); i >= 0 {
		f.Facts = slices.Concat(f.Facts[:i], f.Facts[i+1:]) // A pendingState may share the old slice.
	}
	f.Facts = append(f.Facts, Fact{Name{kind, of}, value})
}

// useReference marks an external reference, such as a payment ID, as used. It fails if an entry of the same type has
// already used that reference. Deposits are tracked separately, by State.Deposited.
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
