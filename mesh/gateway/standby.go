package gateway

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/wire"
)

const (
	adoptEvery = 250 * time.Millisecond // interval at which a standby looks for jobs to take over
	// failoverAfter is how long a supervisor must count as down before a standby takes over. A false alarm costs one
	// ledger entry, because running leases continue.
	failoverAfter = 500 * time.Millisecond
	// failoverStep is added for each live gateway that precedes this one in the job's list, so that standbys do not
	// compete.
	failoverStep = 3 * time.Second
	// lastResortAfter applies where a takeover loses work or fails the job, which at least refunds its escrow.
	lastResortAfter = 30 * time.Second
	maxStandby      = 10_000 // jobs
)

// submitAsStandby handles a job that names another gateway as its delegate. It returns once this gateway has a durable
// copy of the job's body and inputs.
func (g *Gateway) submitAsStandby(ctx context.Context, q wire.JobRequest) (wire.Admitted, error) {
	find := g.find
	if !q.Job.Value.HasGateway(g.env.ID) { // The Delegate entry follows the Job entry, and may not be here yet.
		find = g.findCurrent
	}
	j, err := find(ctx, q.Job.Ref())
	switch {
	case err != nil && !wire.Is(err, wire.NotFound):
		return wire.Admitted{}, err
	case !q.Job.Value.HasGateway(g.env.ID):
		return g.submitAsDelegated(j, q)
	case admitted(j).Known:
		return admitted(j), nil
	}
	body, err := g.openRequest(q)
	if err != nil {
		return wire.Admitted{}, err
	}
	if j != nil && j.vouched {
		err = g.storage.AdmitCopy(ctx, q.Job, body.Blobs())
	} else {
		err = g.storage.Admit(q.Job.By(), body.Blobs())
	}
	if err != nil {
		return wire.Admitted{}, err
	}
	if j == nil { // The tenant could not reach its delegate.
		return g.admit(ctx, q, body)
	}
	a := admitted(j)
	a.Known = true
	return a, g.keepInputs(j, q, body)
}

// submitAsDelegated stores a job that the tenant delegated to this gateway with a Delegate entry. The job is nil if it
// is not in the ledger.
func (g *Gateway) submitAsDelegated(j *job, q wire.JobRequest) (wire.Admitted, error) {
	a := wire.Admitted{Job: q.Job.Ref(), Known: true}
	if j != nil {
		j.mu.Lock()
		a.Entry = j.logged.delegation
		j.mu.Unlock()
	}
	switch {
	case a.Entry == 0:
		return a, wire.Refuse(wire.Denied, "submit: the job is delegated to another gateway")
	case len(g.jobs.withRole(roleStandby)) > maxStandby:
		return a, wire.Refuse(wire.Funds,
			fmt.Sprintf("submit: this gateway is already a standby for %d jobs", maxStandby))
	}
	body, err := g.openRequest(q)
	if err == nil {
		err = g.storage.Admit(q.Job.By(), body.Blobs())
	}
	if err == nil {
		err = g.fleet.CheckJob(q.Job.By(), body.Module)
	}
	if err == nil {
		err = g.keepInputs(j, q, body)
	}
	return a, err
}

// adoptOrphans takes over the jobs of failed gateways until ctx is cancelled. The ledger accepts one takeover per
// epoch, and the previous supervisor learns of it from the ledger.
func (g *Gateway) adoptOrphans(ctx context.Context) {
	for behindAt := time.Now(); delay.Sleep(ctx, adoptEvery); {
		// While the keepers have no quorum, every gateway is down. The others get time to recover as this one did.
		if !g.env.UpToDate() {
			behindAt = time.Now()
		}
		if _, down := g.env.Peers.List(); len(down) == 0 {
			continue
		}
		var adoptions sync.WaitGroup
		for _, j := range g.adoptable() {
			if a, from, due := g.adoption(j, time.Since(behindAt)-syncEvery); due {
				adoptions.Go(func() {
					// After an error, another gateway has adopted the job first, or the job has ended.
					if err := g.adopt(ctx, from, a); err != nil && ctx.Err() == nil {
						g.env.Log.Warn("cannot adopt job", "job", a.Job.JobID(), "from", from.Short(), "err", err)
					}
				})
			}
		}
		adoptions.Wait()
	}
}

// adoptable returns the jobs that the ledger lets this gateway take over. In a team, those include the jobs whose
// gateways have all left, which nobody else could end.
func (g *Gateway) adoptable() []*job {
	jobs := g.jobs.withRole(roleStandby)
	if m := g.env.Mesh(); !m.Params.Team || len(m.Keepers) > 1 && g.env.Level() < record.LevelRestoration {
		return jobs
	}
	for _, j := range g.jobs.withRole(roleObserver) {
		if supervisor, _ := g.supervisorOf(j); g.isOrphan(j) && !g.env.IsMember(supervisor) {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// isOrphan reports whether all the gateways that a job names have left the mesh.
func (g *Gateway) isOrphan(j *job) bool {
	return !slices.ContainsFunc(j.signed.Value.Gateways(), g.env.IsMember)
}

// adoption reports whether this gateway should take over a job now, given how long it has been up to date.
func (g *Gateway) adoption(j *job, upToDateFor time.Duration) (_ record.Adopt, from record.NodeID, due bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	from = j.logged.supervisor
	a := record.Adopt{Job: j.ref, Epoch: j.plan.Epoch + 1}
	downFor, down := g.env.Peers.DownFor(from)
	if !down || j.endedLocked() {
		return a, from, false
	}
	wait, allowed := g.adoptionDelayLocked(j)
	return a, from, allowed && min(downFor, upToDateFor) >= wait && g.env.Now() >= j.heldUntilLocked(g.env.Now())
}

// heldUntilLocked returns the earliest time of the job's next takeover. Two gateways that cannot reach each other would
// trade the job back and forth, so each takeover waits longer.
func (j *job) heldUntilLocked(now record.Millis) record.Millis {
	if j.logged.adopted > now+env.MaxClockSkew { // Ledger time has been set back since.
		return now
	}
	return j.logged.adopted + min(record.Millis(1000)<<min(j.plan.Epoch, 8), record.Span(lastResortAfter))
}

// adoptionDelayLocked returns how long the job's supervisor must be down before this gateway takes over.
func (g *Gateway) adoptionDelayLocked(j *job) (wait time.Duration, allowed bool) {
	terms := j.signed.Value
	switch m := g.env.Mesh(); {
	case !m.Params.Team || j.state != observing:
	case len(m.Gateways) == 1:
		return failoverAfter, true
	default: // The tenant may have delegated the orphan to a gateway that has its data.
		return 2 * lastResortAfter, true
	}
	if !terms.Replicated() {
		return lastResortAfter, g.hasInputsLocked(j) && terms.Expires >= g.env.Now()
	}
	wait = failoverAfter
	// A pool's message hub is in its supervisor's memory, so a takeover fails the job unless the pool is elastic.
	if j.body.Pool && !j.isElasticLocked() || !g.hasInputsLocked(j) && !j.plan.Cancelled() {
		wait = lastResortAfter
	}
	for _, id := range terms.Gateways() {
		if id == g.env.ID {
			break
		}
		if !g.env.Peers.IsDown(id) {
			wait += failoverStep
		}
	}
	return wait, true
}

func (g *Gateway) adopt(ctx context.Context, from record.NodeID, a record.Adopt) error {
	_, err := g.env.Ledger.Append(ctx, record.Entry{
		Kind: record.TypeAdopt, Stream: a.Job, Idem: follower.Idem(fmt.Sprint("adopt", a.Epoch), a.Job), Adopt: &a,
	})
	if err == nil {
		g.env.Log.Info("adopted job", "job", a.Job.JobID(), "from", from.Short())
	}
	return err
}

// handOverLocked reacts to an Adopt entry. The new supervisor starts counting the job's running leases against their
// providers' slots. Any other gateway stops supervising them without stopping their tasks.
func (g *Gateway) handOverLocked(j *job) {
	j.failure.retryAt, j.failure.refusals = 0, 0
	j.feed.wake()
	for _, a := range j.attempts {
		a.abandon()
	}
	if !j.state.supervised() {
		return
	}
	// The error can be ignored, because loadLocked tries to load the body again and reports any failure.
	_ = g.loadBodyLocked(j)
	for _, l := range j.runningLocked() {
		g.fleet.LeaseBegan(g.jobs.leaseEntry(l.Ref()))
	}
}
