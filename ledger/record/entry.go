package record

import (
	"bytes"
	"fmt"
	"math"
	"strings"
)

// An EntryType identifies which body field of an Entry is set.
type EntryType uint16

// Entry types. The numbers are stored in the log and must never change.
const (
	TypeDeposit EntryType = 1 // Deposit: the mint credits an account
	TypeJob     EntryType = 2 // Job: opens the job's escrow
	TypeLease   EntryType = 3 // Lease: sets aside part of a job's escrow for one task
	TypeSettle  EntryType = 4 // Settle: ends a lease with a payout, holdback, fee and refund
	TypeCut     EntryType = 5 // Cut: ends a lease that has no receipt
	TypeClose   EntryType = 6 // Close: refunds what is left of the escrow
	// Entries that move money.
	TypeTransfer EntryType = 7  // Transfer: moves credits to another party, or makes earnings spendable
	TypeWithdraw EntryType = 8  // Withdraw: freezes credits until the mint pays them out
	TypeConfirm  EntryType = 9  // Confirm: the mint completes or cancels a withdrawal
	TypeStake    EntryType = 10 // Stake: adds to a bond
	TypeUnstake  EntryType = 11 // Unstake: takes back part of a bond
	TypeVest     EntryType = 12 // Vest: releases withheld earnings and unstaked credits that have become due
	TypeReward   EntryType = 13 // Reward: pays from the mesh's fee or insurance account
	TypeTopUp    EntryType = 14 // TopUp: increases a job's escrow or the amount reserved for a lease

	TypeCancel EntryType = 15 // Cancel: the tenant or a team's operator cancels a job
	// Entries that manage keys and node ownership.
	TypeRegister EntryType = 16 // Register: creates an account whose key can be replaced
	TypeRotate   EntryType = 17 // Rotate: replaces an account's key after 24 hours
	TypeVeto     EntryType = 18 // Veto: the recovery key cancels a pending rotation
	TypeRevoke   EntryType = 19 // Revoke: revokes an account's key immediately
	TypeOwn      EntryType = 20 // Own: sets or clears the owner of a node
	// Entries that concern job supervision and mesh parameters.
	TypeVoucher  EntryType = 21 // Voucher: records the amount owed on a running lease, below LevelBilling
	TypeDelegate EntryType = 22 // Delegation: another gateway may supervise a job
	TypeAdopt    EntryType = 23 // Adopt: a gateway takes over supervision of a job
	TypeParams   EntryType = 24 // Change: schedules new mesh parameters
	// Entries for disputes and attestations.
	TypeEvidence  EntryType = 25 // Evidence: a keeper forked the log
	TypeChallenge EntryType = 26 // Challenge: disputes a payout, alleging that the work was not done
	TypeAnswer    EntryType = 27 // Answer: the provider discloses the transcript to the keepers
	TypeResolve   EntryType = 28 // Resolve: ends a challenge with a verdict
	TypeAttest    EntryType = 29 // Bench: publishes a node's device benchmark
	// Entries for reservations.
	TypeBooking    EntryType = 30 // Booking: freezes the payment and collateral for a device reservation
	TypeBookingEnd EntryType = 31 // BookingEnd: settles a reservation by its measured service level

	TypeUpgrade    EntryType = 32 // Upgrade: raises the mesh's feature level
	TypeMembership EntryType = 33 // Membership: replaces the keepers, the mint or the gateways
	// Entries that record whether results were right.
	TypeCheck  EntryType = 34 // Check: the result of recomputing a task, with the refund if the task's result was wrong
	TypeAppeal EntryType = 35 // Appeal: the provider asks the keepers to review a finding
	TypeRuling EntryType = 36 // Ruling: ends a finding, and collects or returns the fine

	TypeBan EntryType = 37 // Ban: excludes a key or a module from the mesh
	// Entries from which badges and uptime rewards are computed.
	TypeObservation  EntryType = 38 // Observation: what a gateway has measured about providers
	TypeEndorsement  EntryType = 39 // Endorsement: the keepers vouch for a node
	TypeUptimeReward EntryType = 40 // UptimeReward: pays for observed uptime from the fees
	// Entries that admit and name members.
	TypeInvitation    EntryType = 41 // Invitation: the mint lets the holders of a key join
	TypeInvitationEnd EntryType = 42 // InvitationEnd: revokes an invitation
	TypeJoin          EntryType = 43 // Admission: an account uses an invitation
	TypeName          EntryType = 44 // Naming: names an account or a node
	// Entries that connect credits to a currency.
	TypeExchange   EntryType = 45 // ExchangeTerms: sets the price of a credit
	TypeChargeback EntryType = 46 // Chargeback: takes back credits whose payment was reversed
	TypePayout     EntryType = 47 // Payout: approves a withdrawal for the exchange to pay

	TypeRewind EntryType = 48 // Rewind: sets ledger time back after a wrong clock has moved it into the future

	TypeDelivered EntryType = 49 // Delivered: a gateway holds all that the check of a drawn lease needs

	TypeDirective EntryType = 50 // Directive: a team's operator removes or limits a member, or retires or drains a node
)

var entryTypes = [...]string{TypeDeposit: "deposit", TypeJob: "job", TypeLease: "lease", TypeSettle: "settle",
	TypeCut: "lease-cut", TypeClose: "escrow-close",
	TypeTransfer: "transfer", TypeWithdraw: "withdraw", TypeConfirm: "withdraw-end", TypeStake: "stake",
	TypeUnstake: "unstake",
	TypeVest:    "vest", TypeReward: "reward", TypeTopUp: "top-up", TypeCancel: "cancel",
	TypeRegister: "register", TypeRotate: "rotate", TypeVeto: "veto", TypeRevoke: "revoke", TypeOwn: "own",
	TypeVoucher: "voucher", TypeDelegate: "delegate", TypeAdopt: "adopt", TypeParams: "parameters",
	TypeEvidence:  "evidence",
	TypeChallenge: "challenge", TypeAnswer: "answer", TypeResolve: "resolve", TypeAttest: "attestation",
	TypeBooking: "booking", TypeBookingEnd: "booking-end", TypeUpgrade: "upgrade", TypeMembership: "membership",
	TypeCheck: "check", TypeAppeal: "appeal", TypeRuling: "ruling", TypeBan: "ban",
	TypeObservation: "observation", TypeEndorsement: "endorsement", TypeUptimeReward: "uptime-reward",
	TypeInvitation: "invitation", TypeInvitationEnd: "invitation-end", TypeJoin: "join", TypeName: "name",
	TypeExchange: "exchange", TypeChargeback: "chargeback", TypePayout: "payout", TypeRewind: "rewind",
	TypeDelivered: "delivered", TypeDirective: "directive"}

// ParseEntryType reads a type's name.
func ParseEntryType(s string) (EntryType, error) {
	for t, name := range entryTypes {
		if name == s && s != "" {
			return EntryType(t), nil
		}
	}
	return 0, fmt.Errorf("invalid entry type %q: want %s", s, strings.Join(entryTypes[1:], ", "))
}

// String returns the type's name.
func (t EntryType) String() string {
	if t == 0 || int(t) >= len(entryTypes) {
		return "unknown"
	}
	return entryTypes[t]
}

// MarshalText returns the type's name.
func (t EntryType) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// An Entry is one record in the ledger, signed by its author. It is a tagged union: the Kind field says which one of
// the body fields is set.
type Entry struct {
	V    uint16    `cbor:"1,keyasint"` // format version, always 1
	Kind EntryType `cbor:"2,keyasint"`
	// scope of the sequence number: a job's Ref, or zero for the author's own account
	Stream Ref    `cbor:"3,keyasint,omitzero"`
	Seq    uint64 `cbor:"4,keyasint"` // sequence number from 0, without gaps per author and stream
	Idem   Ref    `cbor:"5,keyasint"` // idempotency key, scoped to the author
	// Approvals holds the keepers' signatures, for entry types that a quorum of keepers must approve.
	Approvals []Signed[Approval] `cbor:"9,keyasint,omitempty"`

	Deposit *Deposit       `cbor:"10,keyasint,omitempty"`
	Job     *Signed[Job]   `cbor:"11,keyasint,omitempty"`
	Lease   *Signed[Lease] `cbor:"12,keyasint,omitempty"`
	Settle  *Settle        `cbor:"13,keyasint,omitempty"`
	Cut     *Cut           `cbor:"14,keyasint,omitempty"`
	Close   *Close         `cbor:"15,keyasint,omitempty"`

	Transfer *Transfer `cbor:"16,keyasint,omitempty"`
	Withdraw *Withdraw `cbor:"17,keyasint,omitempty"`
	Confirm  *Confirm  `cbor:"18,keyasint,omitempty"`
	Stake    *Stake    `cbor:"19,keyasint,omitempty"`
	Unstake  *Unstake  `cbor:"20,keyasint,omitempty"`
	Vest     *Vest     `cbor:"21,keyasint,omitempty"`
	Reward   *Reward   `cbor:"22,keyasint,omitempty"`
	TopUp    *TopUp    `cbor:"23,keyasint,omitempty"`

	Cancel   *Signed[Cancel] `cbor:"24,keyasint,omitempty"`
	Register *Register       `cbor:"25,keyasint,omitempty"`
	Rotate   *Rotate         `cbor:"26,keyasint,omitempty"`
	Veto     *Veto           `cbor:"27,keyasint,omitempty"`
	Revoke   *Revoke         `cbor:"28,keyasint,omitempty"`
	Own      *Own            `cbor:"29,keyasint,omitempty"`

	Voucher  *Signed[Voucher] `cbor:"30,keyasint,omitempty"`
	Delegate *Delegation      `cbor:"31,keyasint,omitempty"`
	Adopt    *Adopt           `cbor:"32,keyasint,omitempty"`
	Change   *Change          `cbor:"33,keyasint,omitempty"`

	Evidence  *Evidence  `cbor:"34,keyasint,omitempty"`
	Challenge *Challenge `cbor:"35,keyasint,omitempty"`
	Answer    *Answer    `cbor:"36,keyasint,omitempty"`
	Resolve   *Resolve   `cbor:"37,keyasint,omitempty"`

	Attest *Signed[Bench] `cbor:"38,keyasint,omitempty"`

	Booking    *Booking    `cbor:"39,keyasint,omitempty"`
	BookingEnd *BookingEnd `cbor:"40,keyasint,omitempty"`

	Upgrade    *Upgrade    `cbor:"41,keyasint,omitempty"`
	Membership *Membership `cbor:"42,keyasint,omitempty"`

	Check  *Check  `cbor:"43,keyasint,omitempty"`
	Appeal *Appeal `cbor:"44,keyasint,omitempty"`
	Ruling *Ruling `cbor:"45,keyasint,omitempty"`

	Ban *Ban `cbor:"46,keyasint,omitempty"`

	Observation  *Observation  `cbor:"47,keyasint,omitempty"`
	Endorsement  *Endorsement  `cbor:"48,keyasint,omitempty"`
	UptimeReward *UptimeReward `cbor:"49,keyasint,omitempty"`

	Invitation    *Invitation        `cbor:"50,keyasint,omitempty"`
	InvitationEnd *InvitationEnd     `cbor:"51,keyasint,omitempty"`
	Join          *Signed[Admission] `cbor:"52,keyasint,omitempty"`
	Naming        *Naming            `cbor:"53,keyasint,omitempty"`

	Exchange   *ExchangeTerms `cbor:"54,keyasint,omitempty"`
	Chargeback *Chargeback    `cbor:"55,keyasint,omitempty"`
	Payout     *Payout        `cbor:"56,keyasint,omitempty"`

	Rewind *Rewind `cbor:"57,keyasint,omitempty"`

	Delivered *Delivered `cbor:"58,keyasint,omitempty"`

	Directive *Directive `cbor:"59,keyasint,omitempty"`
}

// Type implements Record.
func (Entry) Type() Type { return "idlemesh/entry" }

// A Deposit credits an account from the mint. Each external reference can be used only once.
type Deposit struct {
	To       NodeID `cbor:"1,keyasint"`
	Amount   Amount `cbor:"2,keyasint"`
	External string `cbor:"3,keyasint"` // external payment reference, at most 128 bytes
	// Purchased is set if the exchange was paid for the credits, and needs LevelCommerce. Other credits are granted.
	Purchased bool `cbor:"4,keyasint,omitempty"`
}

// A Settle ends a lease with the provider's receipt and the payer's final voucher.
type Settle struct {
	Receipt Signed[Receipt] `cbor:"1,keyasint"`
	Voucher Signed[Voucher] `cbor:"2,keyasint"`
	// Last is true if this was the job's last task. The entry then also closes the job's escrow.
	Last bool `cbor:"3,keyasint,omitempty"`
	// Drawn is true if the gateway has drawn the task for a check. The field requires LevelTrust.
	Drawn bool `cbor:"4,keyasint,omitempty"`
	// Preempted is like Cut.Preempted, for an interim receipt.
	Preempted bool `cbor:"5,keyasint,omitempty"`
	// Moved is set if the gateway has asked for the interim receipt because the task ran slowly. The module may be the
	// cause, so the lease does not count as lost. A task can be moved once.
	Moved bool `cbor:"6,keyasint,omitempty"`
}

// Excused reports whether the lease was ended early through no fault of its provider.
func (s Settle) Excused() bool { return s.Preempted || s.Moved }

// IsLoss reports whether the lease counts against its provider's record, and uses one of the job's retries.
func (s Settle) IsLoss() bool {
	end := s.Receipt.Value.End
	return !end.Paid() && end != Saved && !s.Excused()
}

// Redeemed reports whether the provider has settled the lease without its gateway. Such a settlement has a voucher from
// the run, which names no receipt. It needs LevelBilling.
func (s Settle) Redeemed() bool { return s.Voucher.Value.Receipt == Ref{} }

// A Cut ends a lease without a receipt, typically because the provider went offline. The credits reserved for the
// lease return to the job's escrow, except for a voucher that was posted below LevelBilling.
type Cut struct {
	Lease Ref `cbor:"1,keyasint"`
	// Preempted is set if a task of a higher tier preempted this task, which is not the provider's fault.
	// Job.Preemptions limits the number of preemptions per task, except in a team from LevelOperators on.
	Preempted bool `cbor:"2,keyasint,omitempty"`
}

// A Close ends a job and refunds the rest of its escrow. All of the job's leases must have ended.
type Close struct {
	Job Ref    `cbor:"1,keyasint"`
	Why Reason `cbor:"2,keyasint"`
	// Detail is the hash of a blob with a longer explanation, encrypted to the tenant and its delegate.
	Detail Ref `cbor:"3,keyasint,omitzero"`
}

// A Cancel is a tenant's request to cancel its job: no new leases are made and running tasks are stopped. The request
// carries the tenant's own signature, so any party may submit it to the ledger.
type Cancel struct {
	Job Ref `cbor:"1,keyasint"`
	// Reason is set if a team's operator signs instead of the tenant. The field requires LevelOperators.
	Reason string `cbor:"2,keyasint,omitempty"`
}

// Type implements Record.
func (Cancel) Type() Type { return "idlemesh/cancel" }

// A Reason says why a job ended.
type Reason uint8

// Reasons why a job ends.
const (
	Finished     Reason = iota + 1 // every task has its receipt
	GivenUp                        // a task used up its attempts
	Expired                        // no provider was found before the job expired
	ByTenant                       // the tenant cancelled the job
	Unaffordable                   // the escrow cannot pay another attempt
)

var reasons = [...]string{
	Finished: "finished", GivenUp: "gave-up", Expired: "expired", ByTenant: "cancelled", Unaffordable: "out-of-funds",
}

// String returns the reason's name.
func (r Reason) String() string {
	if r == 0 || int(r) >= len(reasons) {
		return "unknown"
	}
	return reasons[r]
}

// MarshalText returns the reason's name.
func (r Reason) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// A Rewind sets ledger time back after a wrong clock has moved it into the future. A quorum of keepers must approve it,
// and it needs LevelBilling. The entry itself has the wrong time, and the entries after it have at least the right one.
type Rewind struct {
	N    uint32 `cbor:"1,keyasint"` // number of rewinds, including this one
	From Millis `cbor:"2,keyasint"` // the wrong ledger time
	To   Millis `cbor:"3,keyasint"` // the right time
}

// A Leaf is what the Merkle tree hashes: the ledger's time and the signed entry.
type Leaf struct {
	Time  Millis `cbor:"1,keyasint"` // ledger time, which decreases only after a Rewind
	Entry Raw    `cbor:"2,keyasint"` // an encoded Signed[Entry]
}

var errLeaf = fmt.Errorf("%w: malformed leaf", ErrNotCanonical)

// OpenLeaf strictly decodes a leaf. The returned Entry aliases b.
func OpenLeaf(b []byte) (Leaf, error) {
	if !bytes.HasPrefix(b, []byte{0xa2, 1}) { // The leaf is the CBOR map {1: time, 2: entry}.
		return Leaf{}, errLeaf
	}
	major, time, rest, ok := cutHead(b[2:])
	if !ok || major != 0 || time > math.MaxInt64 || !bytes.HasPrefix(rest, []byte{2}) {
		return Leaf{}, errLeaf
	}
	entry, rest, ok := cutBytes(rest[1:])
	if !ok || len(rest) > 0 {
		return Leaf{}, errLeaf
	}
	return Leaf{Millis(time), entry}, nil
}
