package alert

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// lookBack is how far back a new Watcher reads the ledger, to find this month's spending and the running jobs.
const lookBack = 32 * 86_400_000 // ms

// payouts accumulates a node's payouts since its last payout alert.
type payouts struct {
	Next   uint64        `json:"next_entry"`
	Leases int           `json:"leases"`
	Paid   record.Amount `json:"paid_ucr"`
	Told   record.Millis `json:"told_ms"`
}

type spending struct {
	Budget record.Amount `json:"budget_ucr"`
	Spent  record.Amount `json:"spent_ucr"`
	Told   uint64        `json:"told_percent"`
	Failed int           `json:"failed_tasks,omitempty"`
}

// crossedThreshold returns the highest budget percentage newly reached since the last call, or 0. Raising the budget
// re-arms the thresholds.
func (s *spending) crossedThreshold() uint64 {
	was := s.Told
	s.Told = 0
	for _, threshold := range []uint64{50, 80, 100} {
		if s.Budget > 0 && record.MulDiv(uint64(s.Spent), 100, uint64(s.Budget)) >= threshold {
			s.Told = threshold
		}
	}
	if s.Told > was {
		return s.Told
	}
	return 0
}

func forEachEntry(ctx context.Context, m Mesh, q wire.QueryRequest, do func(wire.Row, record.Entry)) error {
	for row, err := range m.Query(ctx, q) {
		if err != nil {
			return err
		}
		e, err := row.Open(q.Kind)
		if err != nil {
			return err
		}
		do(row, e.Value)
	}
	return nil
}

func (w *Watcher) checkPayouts(ctx context.Context, m Mesh, node record.NodeID, now record.Millis) error {
	p := cmp.Or(w.State.Payouts[node], &payouts{})
	w.State.Payouts[node] = p
	err := forEachEntry(ctx, m, wire.QueryRequest{Node: node, Kind: record.TypeSettle, Since: w.State.Began,
		From: p.Next}, func(row wire.Row, e record.Entry) {
		p.Next = row.Index + 1
		if e.Settle != nil {
			p.Paid += e.Settle.Voucher.Value.Amount
			if e.Settle.Receipt.Value.End.Paid() {
				p.Leases++
			}
		}
		// Treat a payout as activity. A short task can run entirely between two usage samples, and the node would
		// otherwise appear idle.
		if node == w.Node && row.Time > w.State.Idle.Since {
			w.State.Idle = lastingCondition{}
		}
	})
	if err == nil && p.Paid > 0 && now-p.Told >= record.Span(w.Config.PayoutEvery) {
		work := fmt.Sprintf("%d finished %s", p.Leases, humanize.Plural(p.Leases, "task"))
		if p.Leases == 0 { // A durable service pays at each snapshot.
			work = "tasks that have not finished"
		}
		w.raise(Payout, node, now, "node %s was paid %s cr for %s, before fees · meshctl node earnings",
			node.Short(), humanize.Credits(p.Paid), work)
		*p = payouts{Next: p.Next, Told: now}
	}
	return err
}

func (w *Watcher) checkJobs(ctx context.Context, m Mesh) error {
	s := &w.State
	err := forEachEntry(ctx, m, wire.QueryRequest{Account: w.Account, Whole: true, Since: s.Began - lookBack,
		From: s.Next}, func(row wire.Row, e record.Entry) {
		s.Next = row.Index + 1
		switch {
		case !row.Pays:
		case e.Booking != nil:
			s.Reservations[e.Booking.Node.Ref()] = e.Booking.Node.Value
		case e.BookingEnd != nil:
			w.reservationEnded(*e.BookingEnd, row.Time)
		default:
			w.jobEntry(row, e)
		}
	})
	for job, j := range s.Jobs {
		// A job that has spent its whole budget gets no refund, so its end does not appear among the account's
		// entries. Query the job's own entries instead.
		if err == nil && j.Spent >= j.Budget {
			err = forEachEntry(ctx, m, wire.QueryRequest{Job: job, Reverse: true, Limit: 1},
				func(row wire.Row, e record.Entry) { w.ended(job, row.Time, e) })
		}
	}
	return err
}

// The moved function returns the amounts that an entry credited to, and debited from, accounts of the given kind.
func moved(row wire.Row, kind account.Kind) (credit, debit record.Amount) {
	for _, m := range row.Moves {
		if strings.HasPrefix(m.Account, kind.String()+":") {
			credit, debit = credit+m.Credit, debit+m.Debit
		}
	}
	return credit, debit
}

// If an entry ends its job, endReason returns the reason. Otherwise it returns zero.
func endReason(e record.Entry) record.Reason {
	switch {
	case e.Close != nil:
		return e.Close.Why
	case e.Settle != nil && e.Settle.Last:
		return record.Finished
	}
	return 0
}

func (w *Watcher) jobEntry(row wire.Row, e record.Entry) {
	got, _ := moved(row, account.Tenant)
	in, out := moved(row, account.Escrow)
	refund := min(got, out)
	w.spend(row.Time, out-refund)
	if e.Job != nil {
		w.State.Jobs[row.Job] = &spending{}
	}
	j := w.State.Jobs[row.Job]
	if j == nil {
		return
	}
	if s := e.Settle; s != nil && s.Receipt.Value.End.Paid() &&
		(s.Receipt.Value.End != record.Exited || s.Receipt.Value.Exit != 0) {
		j.Failed++
	}
	j.Budget, j.Spent = j.Budget+in, j.Spent+out-refund
	if threshold := j.crossedThreshold(); threshold > 0 {
		w.raise(Budget, row.Job, row.Time, "job %s has reached %d %% of its budget: %s of %s cr",
			row.Job.JobID(), threshold, humanize.Credits(j.Spent), humanize.Credits(j.Budget))
	}
	w.ended(row.Job, row.Time, e)
}

func (w *Watcher) ended(job record.Ref, at record.Millis, e record.Entry) {
	if why, j := endReason(e), w.State.Jobs[job]; why != 0 {
		w.raise(JobEnded, job, at, "job %s ended (%s)%s; %d %s failed or stopped · meshctl job explain %[1]s",
			job.JobID(), why, w.priced(" for %s cr", humanize.Credits(j.Spent)), j.Failed, humanize.Plural(j.Failed, "task"))
		delete(w.State.Jobs, job)
	}
}

func (w *Watcher) reservationEnded(e record.BookingEnd, at record.Millis) {
	r := w.State.Reservations[e.Reservation]
	delete(w.State.Reservations, e.Reservation)
	bill := account.BillReservation(r, e.Measured, at)
	if len(bill.Missed) > 0 {
		w.raise(ObjectiveMissed, e.Reservation, at,
			"reservation %s missed %s: you paid %s of %s cr, and got %s cr from the node",
			e.Reservation.ReservationID(), strings.Join(bill.Missed, " and "), humanize.Credits(bill.Paid),
			humanize.Credits(r.Price), humanize.Credits(bill.Forfeited))
	}
	w.spend(at, bill.Paid)
}

func (w *Watcher) spend(at record.Millis, amount record.Amount) {
	s := &w.State.Spent
	if month := at.Time().Local().Format("2006-01"); month > w.State.Month {
		w.State.Month, *s = month, spending{}
	}
	s.Budget, s.Spent = w.Config.Budget, s.Spent+amount
	if at < w.State.Began {
		return // do not alert on old entries; a crossed threshold is reported at the next payment
	}
	if threshold := s.crossedThreshold(); threshold > 0 {
		w.raise(Budget, w.Account, at, "you have reached %d %% of the budget for %s: %s of %s cr",
			threshold, w.State.Month, humanize.Credits(s.Spent), humanize.Credits(s.Budget))
	}
}
