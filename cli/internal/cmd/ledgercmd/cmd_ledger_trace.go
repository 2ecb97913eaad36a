package ledgercmd

import (
	"context"
	"fmt"
	"math"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/wire"
)

// A checkView is the result of one check.
type checkView struct {
	Check  string `json:"check"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail"`
}

type traceView struct {
	OK     bool                  `json:"ok"`
	Payout ledgerview.EntryView  `json:"payout"`
	Lease  *ledgerview.EntryView `json:"lease,omitempty"`
	Job    *ledgerview.EntryView `json:"job,omitempty"`
	Checks []checkView           `json:"checks"`
	// Earlier holds the traces of a job's other payouts, the oldest first. OK covers them too.
	Earlier []traceView `json:"earlier,omitempty"`
}

// A tracer follows a payout back to its lease and job, verifying the inclusion proof of each entry.
type tracer struct {
	src  ledgerview.Source
	view traceView
}

func (tr *tracer) check(name string, ok bool, format string, args ...any) {
	tr.view.Checks = append(tr.view.Checks, checkView{name, ok, fmt.Sprintf(format, args...)})
}

// The proven method fetches an entry and verifies its inclusion proof. On success, it adds a passed check to the
// trace.
func (tr *tracer) proven(ctx context.Context, what string, index uint64) (tree.Proven, ledgerview.EntryView, error) {
	p, err := tr.src.Prove(ctx, index)
	if err != nil {
		return tree.Proven{}, ledgerview.EntryView{}, err
	}
	got, err := tree.Check(p, tr.src.Mesh())
	if err != nil {
		return got, ledgerview.EntryView{}, err
	}
	v, err := ledgerview.ViewEntry(got.Index, got.Time, got.Entry)
	tr.check(what+" is in the log", true, "entry %d by %s, under the signed tree head of %d",
		index, v.Author.Short(), got.Head.Size)
	return got, v, err
}

// find returns the index of the one entry that q selects.
func (tr *tracer) find(ctx context.Context, what string, q wire.QueryRequest) (uint64, error) {
	q.Limit = 1
	for row, err := range tr.src.Query(ctx, q) {
		return row.Index, err
	}
	return 0, wire.Refuse(wire.NotFound, what+" is not in the ledger")
}

func (t Commands) ledgerTrace(c *cli.Context, args []string) error {
	var q wire.QueryRequest
	var job string
	var err error
	if strings.HasPrefix(args[0], "j-") {
		job, err = jobspec.JobPrefix(args[0])
	} else {
		q, err = payoutQuery(args[0])
	}
	if err != nil {
		return err
	}
	return t.readLog(c, func(ctx context.Context, src ledgerview.Source) error {
		payouts := []wire.QueryRequest{q}
		if job != "" {
			if payouts, err = payoutsOf(ctx, src, job); err != nil {
				return err
			}
		}
		v, err := traceAll(ctx, src, payouts)
		if err != nil {
			return err
		}
		if err := t.showTrace(c, v); err != nil {
			return err
		}
		if !v.OK {
			return &term.Refusal{Status: 7, Text: "ledger trace: a check failed"}
		}
		return nil
	})
}

// traceAll returns the trace of the last payout, with those of the earlier ones.
func traceAll(ctx context.Context, src ledgerview.Source, payouts []wire.QueryRequest) (traceView, error) {
	var all []traceView
	ok := true
	for _, q := range payouts {
		tr := &tracer{src: src}
		if err := tr.run(ctx, q); err != nil {
			return traceView{}, err
		}
		all = append(all, tr.view)
		ok = ok && tr.view.OK
	}
	v := all[len(all)-1]
	v.OK, v.Earlier = ok, all[:len(all)-1]
	return v, nil
}

// payoutsOf builds a query for each payout of the job with an ID prefix. A job has one for each task, and one more for
// each attempt that was interrupted.
func payoutsOf(ctx context.Context, src ledgerview.Source, prefix string) (all []wire.QueryRequest, _ error) {
	job, err := resolveJob(ctx, src, prefix)
	if err != nil {
		return nil, err
	}
	for row, err := range ledgerview.Pages(ctx, src, wire.QueryRequest{Kind: record.TypeSettle, Job: job}) {
		if err != nil {
			return nil, err
		}
		all = append(all, wire.QueryRequest{From: row.Index, Size: row.Index + 1})
	}
	if len(all) == 0 {
		return nil, &term.Refusal{Status: 5, Text: "ledger trace: no task of " + job.JobID() + " has been paid",
			Next: "meshctl ledger query --job " + job.JobID()}
	}
	return all, nil
}

// payoutQuery builds the query for a payout given by its index, its entry's hash or its lease.
func payoutQuery(s string) (wire.QueryRequest, error) {
	if r, err := record.ParseRef(s); err == nil {
		return wire.QueryRequest{Hash: r}, nil
	}
	n, err := ledgerview.ParseIndex(s)
	if err != nil {
		return wire.QueryRequest{}, term.Usage("meshctl ledger query --type settle",
			"ledger trace: invalid payout %q: use the index or hash of a settle entry, a lease or a job", s)
	}
	return wire.QueryRequest{From: n, Size: n + 1}, nil
}

// The payout method returns the index of the payout that q selects. If q has a hash that matches no entry, the method
// looks it up as a lease reference instead.
func (tr *tracer) payout(ctx context.Context, q wire.QueryRequest) (uint64, error) {
	at, err := tr.find(ctx, "the payout", q)
	if wire.Is(err, wire.NotFound) && q.Hash != (record.Ref{}) {
		at, err = tr.find(ctx, "the payout", wire.QueryRequest{Lease: q.Hash, Kind: record.TypeSettle})
	}
	return at, err
}

func (tr *tracer) run(ctx context.Context, q wire.QueryRequest) error {
	at, err := tr.payout(ctx, q)
	if err != nil {
		return err
	}
	pay, view, err := tr.proven(ctx, "payout", at)
	if err != nil {
		return err
	}
	tr.view.Payout = view
	settle := pay.Entry.Value.Settle
	if settle == nil {
		return wire.Refuse(wire.Invalid,
			fmt.Sprintf("entry %d is not a payout: its type is %s, not settle", at, view.Kind))
	}
	r := settle.Receipt.Value
	leased, v, err := tr.entry(ctx, "lease", wire.QueryRequest{Lease: r.Lease, Kind: record.TypeLease})
	if err != nil {
		return err
	}
	tr.view.Lease = &v
	opened, w, err := tr.entry(ctx, "job", wire.QueryRequest{Job: r.Job, Kind: record.TypeJob})
	if err != nil {
		return err
	}
	tr.view.Job = &w
	lease, job := leased.Entry.Value.Lease, opened.Entry.Value.Job
	if lease == nil || job == nil {
		return wire.Refuse(wire.Unverified,
			"the keeper returned proofs for the wrong entries; expected the lease and job entries")
	}
	tr.check("order", opened.Index < leased.Index && leased.Index < pay.Index,
		"job %d, lease %d, payout %d", opened.Index, leased.Index, pay.Index)
	gateway, err := tr.supervisor(ctx, *job, lease.Value.Epoch, leased.Index)
	if err != nil {
		return err
	}
	posted, err := tr.posted(ctx, r.Lease, at)
	if err != nil {
		return err
	}
	level, err := tr.level(ctx, at)
	if err != nil {
		return err
	}
	tr.terms(*job, *lease, gateway)
	tr.receipt(*job, *lease, settle.Receipt)
	tr.voucher(*job, *lease, *settle, gateway, posted, level)
	if err := tr.legs(ctx, at, *settle); err != nil {
		return err
	}
	if err := tr.disputed(ctx, r.Lease); err != nil {
		return err
	}
	tr.view.OK = true
	for _, c := range tr.view.Checks {
		tr.view.OK = tr.view.OK && c.OK
	}
	return nil
}

func (tr *tracer) entry(
	ctx context.Context, what string, q wire.QueryRequest,
) (tree.Proven, ledgerview.EntryView, error) {
	at, err := tr.find(ctx, "the "+what, q)
	if err != nil {
		return tree.Proven{}, ledgerview.EntryView{}, err
	}
	return tr.proven(ctx, what, at)
}

// The supervisor method returns the gateway that supervised a job in the given epoch, as of the given ledger size. In
// epoch 0, this is the gateway that the tenant chose. In later epochs, it is the gateway that took over the job.
func (tr *tracer) supervisor(
	ctx context.Context, job record.Signed[record.Job], epoch uint32, size uint64,
) (record.NodeID, error) {
	if epoch == 0 {
		return job.Value.Delegate, nil
	}
	for row, err := range tr.src.Query(ctx, wire.QueryRequest{Job: job.Ref(), Kind: record.TypeAdopt, Size: size}) {
		if err != nil {
			return record.NodeID{}, err
		}
		p, _, err := tr.proven(ctx, "adoption", row.Index)
		if err != nil {
			return record.NodeID{}, err
		}
		if a := p.Entry.Value.Adopt; a != nil && a.Job == job.Ref() && a.Epoch == epoch {
			return p.Entry.By(), nil
		}
	}
	return record.NodeID{}, wire.Refuse(wire.Unverified,
		fmt.Sprintf("the ledger records no gateway taking over job %s in epoch %d", job.Ref().JobID(), epoch))
}

// The posted method returns the amount of the lease's latest voucher, as of the given ledger size.
func (tr *tracer) posted(ctx context.Context, lease record.Ref, size uint64) (most record.Amount, err error) {
	for row, err := range tr.src.Query(ctx, wire.QueryRequest{
		Lease: lease, Kind: record.TypeVoucher, Size: size, Reverse: true, Limit: 1,
	}) {
		if err != nil {
			return 0, err
		}
		p, _, err := tr.proven(ctx, "last voucher before", row.Index)
		if err != nil {
			return 0, err
		}
		if v := p.Entry.Value.Voucher; v != nil && v.Value.Lease == lease {
			most = v.Value.Amount // Vouchers are cumulative, so the latest is the largest.
		}
	}
	return most, nil
}

// The level method returns the mesh's feature level, as of the given ledger size.
func (tr *tracer) level(ctx context.Context, size uint64) (record.Level, error) {
	level := tr.src.Mesh().Value.FeatureLevel()
	for row, err := range tr.src.Query(ctx, wire.QueryRequest{
		Kind: record.TypeUpgrade, Size: size, Reverse: true, Limit: 1,
	}) {
		if err != nil {
			return 0, err
		}
		p, _, err := tr.proven(ctx, "last upgrade before", row.Index)
		if err != nil {
			return 0, err
		}
		if u := p.Entry.Value.Upgrade; u != nil && p.Index < size {
			level = u.Level
		}
	}
	return level, nil
}

// The terms method checks a lease and its embedded bid against the job.
func (tr *tracer) terms(job record.Signed[record.Job], lease record.Signed[record.Lease], gateway record.NodeID) {
	l, bid := lease.Value, lease.Value.Bid
	tr.check("lease's signer", lease.By() == job.By() || lease.By() == gateway,
		"%s; the tenant is %s and its gateway is %s", lease.By().Short(), job.By().Short(), gateway.Short())
	counted := "attempt"
	if job.Value.IsDurable() {
		counted = "lease"
	}
	tr.check("lease is of the job", l.Job == job.Ref() && l.Shard < job.Value.Shards, "%s, task %d of %d, %s %d",
		l.Job.JobID(), l.Shard, job.Value.Shards, counted, l.Attempt)
	tr.check("bid is for the job", bid.Value.Job == job.Ref(), "by %s: %s per hour of %s; losing bids are not recorded",
		bid.By().Short(), bid.Value.Ask, bid.Value.Device.Model)
	tr.check("rate is within the job's price", l.Rate <= job.Value.MaxPrice,
		"%s, at most %s per hour of reference-GPU work", l.Rate, job.Value.MaxPrice)
}

func (tr *tracer) receipt(
	job record.Signed[record.Job], lease record.Signed[record.Lease], receipt record.Signed[record.Receipt],
) {
	l, r := lease.Value, receipt.Value
	tr.check("receipt's signer", receipt.By() == l.Bid.By(), "%s; the bid is by %s",
		receipt.By().Short(), l.Bid.By().Short())
	tr.check("receipt is of the lease", r.Lease == lease.Ref() && r.Job == job.Ref() && r.Shard == l.Shard &&
		r.Attempt == l.Attempt,
		"%s after %s ms of work, exit code %d", r.End, r.Usage.Work, r.ExitCode())
}

// voucher checks the amount paid against the charge computed from the receipt.
func (tr *tracer) voucher(
	job record.Signed[record.Job], lease record.Signed[record.Lease], s record.Settle, gateway record.NodeID,
	posted record.Amount, level record.Level,
) {
	v, r := s.Voucher, s.Receipt.Value
	due := account.PaymentTerms{Rate: lease.Value.Rate, Reserve: math.MaxUint64}.Settlement(level, r, posted)
	// A provider that settles without its gateway has only a voucher from the run, which may pay less.
	redeemed := account.PaysWithVoucherOfRun(level, s)
	// A payment below the amount due is valid if the lease ran out of credits. The lease's initial reserve is only a
	// lower bound on those credits, because of top-ups.
	capped := v.Value.Amount < due && (v.Value.Amount >= lease.Value.Reserve || redeemed)
	tr.check("voucher's signer", v.By() == job.By() || v.By() == gateway, "%s", v.By().Short())
	tr.check("voucher is for the receipt",
		v.Value.Lease == lease.Ref() && (v.Value.Receipt == s.Receipt.Ref() || redeemed),
		"voucher %d of the lease", v.Value.N)
	tr.check("amount", v.Value.Amount == due || capped, "%s paid; %s × %s ms of %s is %s, and %s was reserved",
		v.Value.Amount, lease.Value.Rate, r.Usage.Billable(), ledgerview.Basis(r.Usage), due, lease.Value.Reserve)
}

// The legs method checks that the entry's transfers, as reported by the keeper, add up to the amount paid.
func (tr *tracer) legs(ctx context.Context, at uint64, s record.Settle) error {
	var earned, fee record.Amount
	paidToNode := false
	for row, err := range tr.src.Query(ctx, wire.QueryRequest{
		Account: s.Receipt.By(), Whole: true, From: at, Size: at + 1,
	}) {
		if err != nil {
			return err
		}
		for _, m := range row.Moves {
			id, err := ledgerview.ParseAccount(m.Account)
			if err != nil {
				return wire.Refuse(wire.Unverified, err.Error())
			}
			switch id.Kind {
			case account.Provider:
				paidToNode = true
				earned += m.Credit
			case account.Holdback:
				earned += m.Credit
			case account.Fees:
				fee += m.Credit
			}
		}
	}
	paid := s.Voucher.Value.Amount
	// An owned node gets only the holdback. The rest goes to its owner, whose accounts the query does not show.
	if paidToNode || earned+fee >= paid {
		tr.check("payout, holdback and fee", earned+fee == paid, "%s to the provider, %s to the mesh", earned, fee)
	}
	return nil
}

func (t Commands) showTrace(c *cli.Context, v traceView) error {
	if done, err := t.Encode(c, v); done {
		return err
	}
	var checks []checkView
	for _, earlier := range v.Earlier {
		checks = append(checks, earlier.Checks...)
	}
	return term.List(t.Terminal, c, append(checks, v.Checks...), []term.Column[checkView]{
		{Head: "check", Cell: func(v checkView) string { return v.Check }},
		{Head: "result", Cell: func(v checkView) string {
			if v.OK {
				return "ok"
			}
			return "FAILED"
		}},
		{Head: "detail", Cell: func(v checkView) string { return v.Detail }},
	})
}
