package gateway

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// submit opens the escrow and queues the job's tasks. The job's Ref is the idempotency key, so resubmitting is safe.
func (g *Gateway) submit(ctx context.Context, _ wire.Caller, q wire.JobRequest) (wire.Admitted, error) {
	if err := g.env.AwaitReady(ctx); err != nil {
		return wire.Admitted{}, err
	}
	ref, tenant := q.Job.Ref(), q.Job.By()
	if a := admitted(g.jobs.get(ref)); a.Known {
		return a, nil
	}
	done, err := g.shedLoad(q.Job)
	if err != nil {
		return wire.Admitted{}, err
	}
	defer done()
	if q.Job.Value.Delegate != g.env.ID {
		return g.submitAsStandby(ctx, q)
	}
	body, err := g.openRequest(q)
	if err == nil {
		err = g.storage.Admit(tenant, body.Blobs())
	}
	if err == nil {
		err = g.storage.CheckOutputs(tenant, q.Job.Value, body.Blobs())
	}
	if err == nil {
		err = g.fleet.CheckJob(tenant, body.Module)
	}
	if err == nil {
		err = g.checkVerifiable(ctx, q.Job.Value, body)
	}
	if err == nil {
		return g.admit(ctx, q, body)
	}
	// A refused request may be the resubmission of a job that ended long ago.
	if j, _ := g.find(ctx, ref); admitted(j).Known {
		return admitted(j), nil
	}
	return wire.Admitted{}, err
}

// openRequest validates a request's terms and body, and returns the decrypted body.
func (g *Gateway) openRequest(q wire.JobRequest) (record.Body, error) {
	if err := checkTerms(q, g.env.Mesh(), g.jobs.loadOf(q.Job.By()), g.env.Now()); err != nil {
		return record.Body{}, err
	}
	body, err := g.storage.OpenBody(q)
	if err != nil {
		return body, err
	}
	t := q.Job.Value
	return body, cmp.Or(checkPool(t, body), checkDurable(t, body), checkBodyLimits(t, body),
		g.fleet.CheckNeeds(t, body.Nearby), checkMode(t, body))
}

// admit opens a valid job's escrow. It also succeeds if another of the job's gateways has just opened it, which happens
// when the tenant fails over during a submission.
func (g *Gateway) admit(ctx context.Context, q wire.JobRequest, body record.Body) (wire.Admitted, error) {
	at, err := g.escrow(ctx, q, body)
	if wire.Is(err, wire.Invalid) && q.Job.Value.Replicated() {
		switch j, errFind := g.find(ctx, q.Job.Ref()); {
		case j != nil:
			return wire.Admitted{Job: j.ref, Entry: admitted(j).Entry, Known: true}, g.keepInputs(j, q, body)
		case isUnavailable(errFind): // The job may be running, so the refusal must not reach the tenant.
			err = errFind
		}
	}
	return wire.Admitted{Job: q.Job.Ref(), Entry: at.Index, Known: at.Known}, err
}

// escrow writes the job to the ledger and its body to disk, then starts the job. The ledger write normally comes first,
// so that an account without funds cannot fill the disk. If the tenant had funds for its previous job, the two writes
// run in parallel to save time.
func (g *Gateway) escrow(ctx context.Context, q wire.JobRequest, body record.Body) (author.Position, error) {
	store := sync.OnceValue(func() error { return g.storage.StoreInputs(q, body) })
	var early sync.WaitGroup
	defer early.Wait()
	if g.jobs.loadOf(q.Job.By()).trusted {
		early.Go(func() { _ = store() })
	}
	at, err := g.env.Ledger.Append(ctx, jobEntry(q.Job))
	if err != nil {
		g.jobs.distrust(q.Job.By())
		return at, err
	}
	// The earlier checks may have missed another tenant's job, if this gateway was behind the ledger.
	if err = g.storage.CheckBodyOwner(q.Job); err == nil {
		err = store()
	}
	j := g.jobs.get(q.Job.Ref())
	if j == nil { // The job was resubmitted, and ended long ago.
		return at, err
	}
	// The tenant sends the job to a standby next, and loadLocked hands it over.
	if up, _ := g.env.Peers.List(); err != nil && !wire.Is(err, wire.Denied) &&
		slices.ContainsFunc(up, q.Job.Value.HasGateway) {
		return at, &wire.Error{Code: wire.Unavailable, Text: err.Error(), Next: "meshctl mesh status"}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if !wire.Is(err, wire.Denied) {
		g.setBodyLocked(j, body)
	}
	if j.onLocked(evLoaded) {
		if err != nil { // Storing failed after the escrow was opened, so the job is closed to refund it.
			j.abortLocked(wire.Refuse(wire.Internal, err.Error()))
		}
		g.scheduleLocked(j)
	}
	return at, err
}

func jobEntry(j record.Signed[record.Job]) record.Entry {
	return record.Entry{Kind: record.TypeJob, Stream: j.Ref(), Idem: j.Ref(), Job: &j}
}

// admitted returns the reply to a repeated submission of a job, which may be nil. The reply's Known field is set if the
// job has already started or ended.
func admitted(j *job) wire.Admitted {
	if j == nil {
		return wire.Admitted{}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return wire.Admitted{Job: j.ref, Entry: j.logged.index, Known: j.startedLocked() || j.endedLocked()}
}
