package fleet

import (
	"cmp"
	"context"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/wire"
)

// closeRound closes an auction round. It returns the result and a record of all inputs that determined it.
func (f *Service) closeRound(
	now record.Millis, r *Round, census bool,
) (res market.Result, _ auction.Record, err error) {
	var bids []market.Bid
	for k, b := range r.bids {
		bids = append(bids, market.Bid{By: k.by, Bid: b.Value})
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch r.Kind {
	case HeldRound:
		res = f.book.Assign(now, r.Step, bids)
	case PoolRound:
		res, err = f.book.DecideAll(now, r.Step, bids, r.beacon)
	default:
		res, err = f.book.Decide(now, r.Step, bids, r.beacon)
	}
	if err != nil {
		return res, auction.Record{}, err
	}
	first := r.Tasks[0]
	held := &auction.Round{
		Entries: f.entries, MaxPrice: min(first.Terms.MaxPrice, f.book.Params().Reserve), Beacon: r.beacon,
		Own: r.Kind == HeldRound, Tiered: first.Tiered,
	}
	for _, t := range r.Tasks {
		held.Tasks = append(held.Tasks, auction.Attempt{Shard: t.Shard, Attempt: t.Attempt})
	}
	for i, row := range f.book.Rows(now, r.Step, bids, res) {
		c := f.book.Candidate(now, bids[i].By)
		held.Bids = append(held.Bids, auction.Bid{
			Signed: r.bids[bidKey{bids[i].By, bids[i].Nonce}], Owner: c.Owner, Standing: c.Standing, Age: c.Age,
			RTT: first.Distance(&c), Result: row, Missing: r.Missing[bids[i].By],
		})
	}
	rec := auction.Record{Job: first.Job, Time: now, Round: held}
	if census && r.Kind != HeldRound && len(res.Awards) > 0 {
		first.Terms.MaxPrice = r.terms.MaxPrice
		rec.Census = auction.TakeCensus(f.book, now, first, held)
	}
	return res, rec, nil
}

func (f *Service) record(r auction.Record) {
	if err := f.journal.Add(r); err != nil {
		f.env.Log.Warn("cannot record auction", "job", r.Job.JobID(), "err", err)
	}
}

// RecordWait adds to the public auction records why a job's first waiting task has no node.
func (f *Service) RecordWait(d Demand) { f.record(f.waitRecord(d)) }

func (f *Service) waitRecord(d Demand) auction.Record {
	t := d.Tasks[0]
	r := auction.Record{Job: t.Job, Time: f.env.Now()}
	f.withBook(func(b *market.Book) { r.Census = auction.TakeCensus(b, r.Time, t, nil) })
	overflow := cmp.Or(d.Body.Overflow, market.DefaultOverflow)
	r.Census.Own = overflow < 0 || len(d.Held) > 0 && r.Time-t.Since < overflow
	return r
}

// RecordLoss adds a lost attempt to the public auction records. It stores only the category of the failure, because
// the full error text could reveal the job's inputs.
func (f *Service) RecordLoss(lease record.Signed[record.Lease], err error) {
	why := "it failed"
	switch {
	case err == nil:
		why = "it had to make room, or its window closed"
	case wire.Has(err, wire.OwnerReclaimed):
		why = "its owner took the device back"
	case wire.Has(err, wire.DeviceFailed):
		why = "its device failed"
	case wire.Has(err, wire.ShuttingDown):
		why = "it was shut down"
	case wire.Is(err, wire.Unavailable):
		why = "it no longer answered"
	}
	f.record(auction.Record{
		Job: lease.Value.Job, Time: f.env.Now(),
		Loss: &auction.Loss{Lease: lease.Ref(), Node: lease.Value.Bid.By(), Why: why},
	})
}

// listAuctions signs and sends auction records. For a waiting job, the last record explains why it is waiting now.
func (f *Service) listAuctions(
	ctx context.Context, _ wire.Caller, q wire.AuctionsRequest, send func(wire.AuctionRecord) error,
) error {
	sign := func(r auction.Record) error {
		s, err := record.Sign(f.env.Key, r)
		if err != nil {
			return err
		}
		return send(wire.AuctionRecord{Record: s.Raw()})
	}
	name := q.Node.Short()
	if q.Job != (record.Ref{}) {
		name = q.Job.JobID()
	}
	q.Window.Until = min(cmp.Or(q.Window.Until, f.env.Now()), f.env.Now()) + 1
	for r, err := range f.journal.Find(ctx, name, q.Window) {
		if err == nil {
			err = sign(r)
		}
		if err != nil {
			return err
		}
	}
	if d, waits := f.jobs.Demand(q.Job); waits {
		return sign(f.waitRecord(d))
	}
	return nil
}
