package ledgercmd

import (
	"fmt"
	"strings"

	"idlemesh/cli/term"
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
	// For an entry about keys, Of is the account and Next is the ID of its new key.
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
}

func viewRow(r wire.Row) (EntryView, error) {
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
	v := EntryView{Index: index, Time: term.Stamp(at), Kind: b.Kind.String(), Author: e.By(), Stream: b.Stream, Seq: b.Seq,
		Hash: e.Ref(), Moves: []wire.Move{}, entryDetail: entryDetail{Approved: uint(len(b.Approvals))}}
	switch {
	case b.Deposit != nil:
		v.Amount, v.To, v.Extern = b.Deposit.Amount, &b.Deposit.To, b.Deposit.External
	case b.Job != nil:
		job := b.Job.Ref()
		v.Job, v.Amount, v.Rate = &job, b.Job.Value.MaxTotal, b.Job.Value.MaxPrice
	case b.Lease != nil:
		l, lease, node := b.Lease.Value, b.Lease.Ref(), b.Lease.Value.Bid.By()
		v.Job, v.Lease, v.Node, v.Shard, v.Amount, v.Rate = &l.Job, &lease, &node, &l.Shard, l.Reserve, l.Rate
	case b.Settle != nil:
		r, node := b.Settle.Receipt.Value, b.Settle.Receipt.By()
		v.Job, v.Lease, v.Node, v.Shard = &r.Job, &r.Lease, &node, &r.Shard
		v.Amount, v.Work, v.Rec = b.Settle.Voucher.Value.Amount, b.Settle.Voucher.Value.Work, ViewReceipt(b.Settle.Receipt)
	case b.Cut != nil:
		v.Lease = &b.Cut.Lease
	case b.Close != nil:
		v.Job, v.Reason = &b.Close.Job, b.Close.Why.String()
	case b.Cancel != nil:
		v.Job = &b.Cancel.Value.Job
	case b.Booking != nil:
		v.Reservation, v.Node, v.Amount = new(b.Booking.Node.Ref()), &b.Booking.Node.Value.Node, b.Booking.Node.Value.Price
	case b.BookingEnd != nil:
		v.Reservation, v.Measured = &b.BookingEnd.Reservation, b.BookingEnd.Measured
	case b.Attest != nil:
		node := b.Attest.By()
		v.Node, v.Bench = &node, &b.Attest.Value
	default:
		if !v.fillMoney(b) && !v.fillKeys(b) && !v.fillSupervision(b) && !v.fillDispute(b) {
			return v, wire.Refuse(wire.Unverified, fmt.Sprintf("entry %d has no body", index))
		}
	}
	return v, nil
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

var entryColumns = [...]term.Column[EntryView]{
	{Head: "index", Cell: func(v EntryView) string { return fmt.Sprint(v.Index) }},
	{Head: "time", Cell: func(v EntryView) string { return v.Time.String() }},
	{Head: "kind", Cell: func(v EntryView) string { return v.Kind }},
	{Head: "author", Cell: func(v EntryView) string { return v.Author.Short() }},
	{Head: "about", Cell: func(v EntryView) string { return v.About() }},
	{Head: "amount", Cell: func(v EntryView) string {
		if v.Amount == 0 && v.Work == 0 && v.Rec == nil {
			return "" // This kind of entry carries no amount.
		}
		return humanize.Credits(v.Amount)
	}},
	{Head: "seq", Cell: func(v EntryView) string { return fmt.Sprint(v.Seq) }, Wide: true},
	{Head: "hash", Cell: func(v EntryView) string { return v.Hash.String() }, Wide: true},
}

// A ReceiptView is the printed form of a receipt.
type ReceiptView struct {
	Ref      record.Ref    `json:"ref"`
	Provider record.NodeID `json:"provider"`
	Lease    record.Ref    `json:"lease"`
	Job      record.Ref    `json:"job"`
	Shard    uint32        `json:"shard"`
	Attempt  uint32        `json:"attempt"`
	Module   record.Ref    `json:"module"`
	Inputs   record.Ref    `json:"inputs"`
	Outputs  record.Ref    `json:"outputs"`
	Device   record.Device `json:"device"`
	Exit     uint32        `json:"exit"`
	End      record.End    `json:"end"`
	Usage    record.Usage  `json:"usage"`
	Started  term.Stamp    `json:"started"`
	Phases   record.Phases `json:"phases"`
	Root     record.Ref    `json:"root"`
	Ran      string        `json:"ran"`
}

// ViewReceipt returns the printed form of r.
func ViewReceipt(r record.Signed[record.Receipt]) *ReceiptView {
	v := r.Value
	return &ReceiptView{r.Ref(), r.By(), v.Lease, v.Job, v.Shard, v.Attempt, v.Module, v.Inputs, v.Outputs, v.Device,
		v.Exit, v.End, v.Usage, term.Stamp(v.Started), v.Phases, v.Root, v.Ran}
}
