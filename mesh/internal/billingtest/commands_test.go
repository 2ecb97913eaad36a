package billingtest

import (
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// These are the commands of a tenant.
const (
	cancel          action = "cancel"
	cancelAfterStep action = "cancel after the step"
	stop            action = "stop"
	erase           action = "erase"
	orderCheck      action = "job check"
	challenge       action = "challenge"
	topUp           action = "top up"
)

// command applies a command to the tenant's latest job. The mesh is free to refuse it.
func (w *world) command(a action) {
	c := w.tenant.Client
	w.inBackground(string(a), func(ctx context.Context) (err error) {
		if w.tenant.current.Load() == nil {
			delay.Sleep(ctx, stepTime)
		}
		j := w.tenant.current.Load()
		if j == nil {
			return nil
		}
		switch a {
		case cancel:
			err = c.Cancel(ctx, j.Job)
		case cancelAfterStep:
			err = c.CancelAfterStep(ctx, j.Job)
		case stop:
			err = c.Stop(ctx, j.Job)
		case orderCheck:
			err = c.CheckJob(ctx, j.JobInfo, nil)
		case topUp:
			_, err = c.Append(ctx, record.Entry{Kind: record.TypeTopUp, Idem: j.Job,
				TopUp: &record.TopUp{Job: j.Job, Amount: meshtest.Price}})
		case erase: // This and a challenge are repeated until the job has got far enough.
			j.isErased.Store(true)
			err = retry(ctx, func() error {
				_, err := c.Erase(ctx, j.Job, j.Terms)
				return err
			})
		case challenge:
			err = retry(ctx, func() error { return w.challenge(ctx, j) })
		}
		return err
	})
}

// challenge disputes each payout of a job, with the shortest time for an answer. It fails if there is none yet.
func (w *world) challenge(ctx context.Context, j *job) error {
	var result error = wire.Refuse(wire.NotFound, "the job has no payout")
	for e, err := range w.tenant.Entries(ctx, wire.QueryRequest{Job: j.Job, Kind: record.TypeSettle}) {
		if err != nil {
			return err
		}
		deadline := record.At(time.Now().Add(61 * time.Minute))
		c := record.Challenge{Lease: e.Value.Settle.Receipt.Value.Lease, Deadline: deadline}
		_, err = w.tenant.Append(ctx, record.Entry{Kind: record.TypeChallenge, Idem: c.Lease, Challenge: &c})
		w.logf("tenant: challenge of a payout: %v", err)
		result = nil
	}
	return result
}

// claimDefaults has the tenant ask for the best verdict that a missed deadline gives it in each open dispute.
func (w *world) claimDefaults() {
	for _, l := range w.book.leases {
		if !l.isDisputed {
			continue
		}
		for _, v := range []record.Verdict{record.Upheld, record.Undecided, record.Dismissed} {
			key := l.ref
			key[0] += byte(v)
			_, _ = w.tenant.Append(w.t.Context(), // The ledger shows what was accepted.
				record.Entry{Kind: record.TypeResolve, Idem: key, Resolve: &record.Resolve{Lease: l.ref, Verdict: v}})
		}
	}
}
