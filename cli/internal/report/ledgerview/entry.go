package ledgerview

import (
	"fmt"
	"strings"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// An EntryView is the printed form of a ledger entry. Only the fields that apply to its kind are set.
type EntryView struct {
	Index  uint64         `json:"index"`
	Time   term.Stamp     `json:"time"`
	Kind   string         `json:"kind"`
	Author record.NodeID  `json:"author"`
	Stream record.Ref     `json:"stream"`
	Seq    uint64         `json:"seq"`
	Hash   record.Ref     `json:"hash"`
	Job    *record.Ref    `json:"job,omitempty"`
	Lease  *record.Ref    `json:"lease,omitempty"`
	Node   *record.NodeID `json:"provider,omitempty"`
	Shard  *uint32        `json:"shard,omitempty"`
	Amount record.Amount  `json:"amount_ucr"`
	Work   record.Work    `json:"work,omitempty"`
	Rate   record.Amount  `json:"rate_ucr_per_gpu_hour,omitempty"`
	entryDetail
	// These fields are set for entries that change an account's key. Of is the account, and Next is the ID of its new
	// key.
	Of    *record.NodeID `json:"account,omitempty"`
	Next  *record.NodeID `json:"next_key,omitempty"`
	Rec   *ReceiptView   `json:"receipt,omitempty"`
	Moves []wire.Move    `json:"moves"`
}

// entryDetail holds the fields that only a few kinds of entry have.
type entryDetail struct {
	To     *record.NodeID `json:"to,omitempty"`
	Extern string         `json:"external,omitempty"`
	Reason string         `json:"reason,omitempty"`
	Bench  *record.Bench  `json:"bench,omitempty"`  // benchmark that a node attests
	Earned bool           `json:"earned,omitempty"` // whether the amount came from earnings
	Paid   *bool          `json:"paid,omitempty"`   // whether a withdrawal was paid or cancelled
	// Withdrawal is the ID to pass to `account confirm`.
	Withdrawal *record.Ref `json:"withdrawal,omitempty"`
	Approved   uint        `json:"approved,omitempty"` // number of keepers that approved

	Reservation *record.Ref        `json:"reservation,omitempty"`
	Measured    *record.Objectives `json:"measured,omitempty"`

	Observation *record.Observation `json:"observation,omitempty"`
	// Renews is the lease with which a durable service's run began, if this lease continues that run.
	Renews *record.Ref `json:"renews,omitempty"`

	invitation *record.NodeID // the invitation that a join entry uses
}

// ViewRow returns the printed form of a query result, including its balance changes.
func ViewRow(r wire.Row) (EntryView, error) {
	e, err := r.Open(0)
	if err != nil {
		return EntryView{}, err
	}
	v, err := ViewEntry(r.Index, r.Time, e)
	v.Moves = append(v.Moves, r.Moves...)
	return v, err
}

// ViewEntry returns the printed form of the ledger entry at index.
func ViewEntry(index uint64, at record.Millis, e record.Signed[record.Entry]) (EntryView, error) {
	b := e.Value
	v := EntryView{Index: index, Time: term.Stamp(at), Kind: b.Kind.String(), Author: e.By(),
		Stream: b.Stream, Seq: b.Seq,
		Hash: e.Ref(), Moves: []wire.Move{}, Approved: uint(len(b.Approvals))}
	switch {
	case b.Deposit != nil:
		v.Amount, v.To, v.Extern = b.Deposit.Amount, &b.Deposit.To, b.Deposit.External
	case b.Job != nil:
		job := b.Job.Ref()
		v.Job, v.Amount, v.Rate = &job, b.Job.Value.MaxTotal, b.Job.Value.MaxPrice
	case b.Lease != nil:
		l, lease, node := b.Lease.Value, b.Lease.Ref(), b.Lease.Value.Bid.By()
		v.Job, v.Lease, v.Node, v.Shard, v.Amount, v.Rate = &l.Job, &lease, &node, &l.Shard, l.Reserve, l.Rate
		if l.Renews != (record.Ref{}) {
			v.Renews = &l.Renews
		}
	case b.Settle != nil:
		r, node := b.Settle.Receipt.Value, b.Settle.Receipt.By()
		v.Job, v.Lease, v.Node, v.Shard = &r.Job, &r.Lease, &node, &r.Shard
		v.Amount, v.Work, v.Rec = b.Settle.Voucher.Value.Amount, b.Settle.Voucher.Value.Work,
			ViewReceipt(b.Settle.Receipt)
	case b.Cut != nil:
		v.Lease = &b.Cut.Lease
	case b.Close != nil:
		v.Job, v.Reason = &b.Close.Job, b.Close.Why.String()
	case b.Cancel != nil:
		v.Job, v.Reason = &b.Cancel.Value.Job, operatorsReason(*b.Cancel)
	case b.Directive != nil:
		v.Reason = b.Directive.String()
	case b.Booking != nil:
		v.Reservation, v.Node, v.Amount = new(b.Booking.Node.Ref()), &b.Booking.Node.Value.Node,
			b.Booking.Node.Value.Price
	case b.BookingEnd != nil:
		v.Reservation, v.Measured = &b.BookingEnd.Reservation, b.BookingEnd.Measured
	case b.Attest != nil:
		node := b.Attest.By()
		v.Node, v.Bench = &node, &b.Attest.Value
	default:
		if !v.fillMoney(b) && !v.fillKeys(b) && !v.fillSupervision(b) && !v.fillDispute(b) &&
			!v.fillCheck(b) && !v.fillBan(b) && !v.fillObservation(b) && !v.fillCommerce(b) {
			return v, wire.Refuse(wire.Unverified, fmt.Sprintf("entry %d has no body", index))
		}
	}
	return v, nil
}

// operatorsReason says which operator has cancelled a job and why. It is empty if the tenant has cancelled it.
func operatorsReason(c record.Signed[record.Cancel]) string {
	if c.Value.Reason == "" {
		return ""
	}
	return fmt.Sprintf("by operator %s: %s", c.By().Short(), c.Value.Reason)
}

// fillMoney fills in v if e moves an account's own credits. It returns false for any other kind of entry.
func (v *EntryView) fillMoney(e record.Entry) bool {
	switch {
	case e.Transfer != nil:
		v.Amount, v.To, v.Earned = e.Transfer.Amount, &e.Transfer.To, e.Transfer.Earned
	case e.Withdraw != nil:
		name := e.Name(v.Author)
		v.Amount, v.Extern, v.Earned, v.Withdrawal = e.Withdraw.Amount, e.Withdraw.External, e.Withdraw.Earned, &name
	case e.Confirm != nil:
		v.Withdrawal, v.Paid, v.Extern = &e.Confirm.Withdrawal, &e.Confirm.Paid, e.Confirm.External
	case e.Stake != nil:
		v.Amount, v.Earned = e.Stake.Amount, e.Stake.Earned
	case e.Unstake != nil:
		v.Amount = e.Unstake.Amount
	case e.Vest != nil:
		v.To = &e.Vest.Of
	case e.Reward != nil:
		v.Amount, v.To, v.Extern = e.Reward.Amount, &e.Reward.To, e.Reward.External
	case e.TopUp != nil:
		v.Job, v.Amount = &e.TopUp.Job, e.TopUp.Amount
		if e.TopUp.Lease != (record.Ref{}) {
			v.Lease = &e.TopUp.Lease
		}
	default:
		return false
	}
	return true
}

// fillKeys fills in v if e changes a key or a node's owner. It returns false for any other kind of entry.
func (v *EntryView) fillKeys(e record.Entry) bool {
	switch {
	case e.Register != nil:
		of := e.Register.Account()
		v.Of = &of
	case e.Rotate != nil:
		next := e.Rotate.Next.By()
		v.Of, v.Next = &e.Rotate.Next.Value.Account, &next
	case e.Veto != nil:
		v.Of = &e.Veto.Account
	case e.Revoke != nil:
		v.Of = &e.Revoke.Account
		if e.Revoke.Next != nil {
			next := e.Revoke.Next.By()
			v.Next = &next
		}
	case e.Own != nil && e.Own.Node != nil:
		node := e.Own.Node.By()
		v.Of, v.Node = &e.Own.Node.Value.Owner, &node
	case e.Own != nil:
		v.Node = &e.Own.Let
	default:
		return false
	}
	return true
}

// fillSupervision fills in v if e is a voucher, delegation, adoption or parameter change. It returns false for any
// other kind of entry.
func (v *EntryView) fillSupervision(e record.Entry) bool {
	switch {
	case e.Voucher != nil:
		p := e.Voucher.Value
		v.Lease, v.Amount, v.Work = &p.Lease, p.Amount, p.Work
	case e.Delegate != nil:
		v.Job, v.To, v.Amount, v.Rate = &e.Delegate.Job, &e.Delegate.Gateway, e.Delegate.Amount, e.Delegate.Rate
	case e.Adopt != nil:
		v.Job, v.Reason = &e.Adopt.Job, fmt.Sprintf("epoch %d", e.Adopt.Epoch)
	case e.Change != nil:
		v.Reason = fmt.Sprintf("change %d from %s on", e.Change.N, term.Stamp(e.Change.From))
	case e.Rewind != nil:
		v.Reason = "ledger time set back to " + e.Rewind.To.Time().UTC().Format(time.RFC3339)
	case e.Upgrade != nil:
		v.Reason = fmt.Sprintf("feature level %d", e.Upgrade.Level)
	case e.Membership != nil:
		m := e.Membership
		v.Reason = fmt.Sprintf("change %d: gateways %d, keepers %d, quorum %d, mint %s",
			m.N, len(m.Gateways), len(m.Keepers), m.Quorum, m.Mint.ID().Short())
		for _, key := range m.Operators {
			v.Reason += ", operator " + key.ID().Short()
		}
	default:
		return false
	}
	return true
}

// fillDispute fills in v if e belongs to a dispute or holds evidence of a fork. It returns false for any other kind
// of entry.
func (v *EntryView) fillDispute(e record.Entry) bool {
	switch {
	case e.Evidence != nil:
		keeper := e.Evidence.Keeper.ID()
		v.Of, v.Reason = &keeper, fmt.Sprintf("who signed two heads of size %d", e.Evidence.Size)
	case e.Challenge != nil:
		v.Lease, v.Reason = &e.Challenge.Lease, fmt.Sprintf("to be answered until %s", term.Stamp(e.Challenge.Deadline))
	case e.Answer != nil:
		v.Lease, v.Reason = &e.Answer.Lease, fmt.Sprintf("by the opening %.12s…", e.Answer.Opening)
	case e.Resolve != nil:
		v.Lease, v.Reason = &e.Resolve.Lease, e.Resolve.Verdict.String()
	default:
		return false
	}
	return true
}

// KindInTeam returns the entry's kind as a team sees it, which has no escrow. Filters accept both names.
func (v EntryView) KindInTeam() string {
	if v.Kind == record.TypeClose.String() {
		return closeInTeam
	}
	return v.Kind
}

// WorkText returns the work that the entry settles, or "" if it has no receipt.
func (v EntryView) WorkText() string {
	if v.Rec == nil {
		return ""
	}
	return humanize.Work(v.Work)
}

// About returns a short human-readable summary of the entry.
func (v EntryView) About() string {
	var words []string
	say := func(format string, a ...any) { words = append(words, fmt.Sprintf(format, a...)) }
	if v.Job != nil {
		say("%s", v.Job.JobID())
	}
	if v.Reservation != nil {
		say("%s", v.Reservation.ReservationID())
	}
	if v.Shard != nil {
		say("task %d", *v.Shard)
	}
	if v.Node != nil {
		say("on %s", v.Node.Short())
	}
	if v.Renews != nil {
		say("renewed")
	}
	if v.Rec != nil && v.Rec.End == record.Saved {
		say("saved")
	}
	if v.To != nil {
		say("to %s", v.To.Short())
	}
	if len(words) == 0 && v.Lease != nil {
		say("lease %.12s…", v.Lease)
	}
	if v.Of != nil {
		say("of %s", v.Of.Short())
	}
	if v.Next != nil {
		say("to %s", v.Next.Short())
	}
	if v.Extern != "" {
		say("for %s", v.Extern)
	}
	if m := v.Bench; m != nil {
		say("with %s, %d Gflop/s, %d GB/s", term.Clean(m.Model), m.FLOPS/1e9, m.Bandwidth/1e9)
	}
	if v.Reason != "" {
		say("%s", v.Reason)
	}
	return strings.Join(words, " ")
}
