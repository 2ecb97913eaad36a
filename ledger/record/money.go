package record

import "crypto/sha256"

// A Transfer moves credits to another party, or moves the author's earnings to its own spendable balance.
type Transfer struct {
	To     NodeID `cbor:"1,keyasint"` // an account, or one of its keys
	Amount Amount `cbor:"2,keyasint"`
	Earned bool   `cbor:"3,keyasint,omitempty"` // pay from earnings instead of the spendable balance
}

// A Withdraw asks the mint to pay out credits outside the ledger. The credits are put on hold until the mint confirms
// or cancels the withdrawal.
type Withdraw struct {
	Amount   Amount `cbor:"1,keyasint"`
	External string `cbor:"2,keyasint"`           // identifies the recipient to the mint; public, at most 128 bytes
	Earned   bool   `cbor:"3,keyasint,omitempty"` // pay from earnings instead of the spendable balance
}

// A Confirm ends a withdrawal: the mint has either paid it out or returns the credits.
type Confirm struct {
	Withdrawal Ref    `cbor:"1,keyasint"` // ID of the Withdraw entry, as returned by Entry.Name
	Paid       bool   `cbor:"2,keyasint,omitempty"`
	External   string `cbor:"3,keyasint,omitempty"` // payment reference; single use, at most 128 bytes
	// Approved must be set if and only if a Payout has handed the withdrawal to the exchange.
	Approved bool `cbor:"4,keyasint,omitempty"`
}

// A Stake adds to its author's bond.
type Stake struct {
	Amount Amount `cbor:"1,keyasint"`
	Earned bool   `cbor:"2,keyasint,omitempty"` // pay from earnings instead of the spendable balance
}

// An Unstake entry starts the withdrawal of part of a bond. The amount can still be slashed during the waiting period
// set by Params.Unbond. After that, a Vest entry pays it out.
type Unstake struct {
	Amount Amount `cbor:"1,keyasint"`
}

// A Vest entry pays out those of an account's withheld earnings and unstaked credits whose waiting period has ended.
// Any party may submit it.
type Vest struct {
	Of NodeID `cbor:"1,keyasint"`
}

// A Reward pays from the mesh's fee or insurance account. It needs approvals from a quorum of keepers.
type Reward struct {
	To        NodeID `cbor:"1,keyasint"`
	Amount    Amount `cbor:"2,keyasint"`
	Insurance bool   `cbor:"3,keyasint,omitempty"` // pay from the insurance account instead of fees
	External  string `cbor:"4,keyasint"`           // reference for the reward; single use, at most 128 bytes
}

// A TopUp entry moves credits from the tenant's account to a job's escrow. If the Lease field is set, the entry
// instead reserves more of the existing escrow for that lease.
type TopUp struct {
	Job    Ref    `cbor:"1,keyasint"`
	Lease  Ref    `cbor:"2,keyasint,omitzero"`
	Amount Amount `cbor:"3,keyasint"`
}

// An Approval is a keeper's signed consent to an entry's body in one mesh. It is valid for any author and sequence
// number, because the keeper cannot know in advance who will submit the entry.
type Approval struct {
	Matter Ref `cbor:"1,keyasint"` // hash of the approved entry body and the mesh; see the Matter function
}

// Type implements Record.
func (Approval) Type() Type { return "idlemesh/approval" }

// Matter returns the hash that keepers approve. The hash covers the mesh file and the entry, but omits the entry's
// sequence number, stream, idempotency key and approvals. It therefore does not depend on who submits the entry or
// when.
func Matter(m Mesh, e Entry) (Ref, error) {
	e.Seq, e.Stream, e.Idem, e.Approvals = 0, Ref{}, Ref{}, nil
	b, err := Encode([]any{m.File(), e})
	return sha256.Sum256(b), err
}

// Name returns an ID for the entry, derived from its author and idempotency key. The ID is therefore known before the
// entry is appended. A Confirm uses it to refer to a withdrawal.
func (e Entry) Name(author NodeID) Ref {
	return sha256.Sum256(append(author[:], e.Idem[:]...))
}
