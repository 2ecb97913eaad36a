package gateway

import (
	"context"
	"fmt"
	"maps"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	pingEvery  = 5 * time.Second  // interval between health checks of supervising gateways
	adoptAfter = 30 * time.Second // a supervisor's jobs are adopted after it has been unreachable this long
	maxStandby = 10_000           // jobs
)

// standBy handles a job for which this gateway is a standby. It stores the job's body and blobs, so that it can take
// over if the job's gateway fails.
func (g *Gateway) standBy(ctx context.Context, q wire.JobRequest) (wire.Admitted, error) {
	a := wire.Admitted{Job: q.Job.Ref(), Known: true}
	err := g.log.sync(ctx)
	j := g.jobs.get(a.Job)
	if j == nil && err == nil { // the job may have ended already
		j, err = g.loadJob(ctx, a.Job)
	}
	if j != nil {
		j.mu.Lock()
		a.Entry = j.logged.delegation
		j.mu.Unlock()
	}
	switch {
	case err != nil && !wire.Is(err, wire.NotFound):
		return a, err
	case a.Entry == 0:
		return a, wire.Refuse(wire.Denied, "submit: the job is delegated to another gateway")
	case len(g.jobs.withRole(standingBy)) > maxStandby:
		return a, wire.Refuse(wire.Funds,
			fmt.Sprintf("submit: this gateway is already a standby for %d jobs", maxStandby))
	}
	body, err := g.check(q)
	if err == nil {
		err = g.storeJob(q.Job.Value, q.Body, body)
	}
	return a, err
}

// watchGateways pings the primary gateway of each job for which this gateway is a standby, until ctx is cancelled. If
// a primary is down, this gateway takes over its jobs. A false alarm is safe: the ledger accepts only one takeover
// per epoch, and the old primary learns of the takeover from the ledger.
func (g *Gateway) watchGateways(ctx context.Context) {
	lastSeen := map[record.NodeID]time.Time{}
	for delay.Sleep(ctx, pingEvery) {
		adoptions := g.adoptions()
		maps.DeleteFunc(lastSeen, func(id record.NodeID, _ time.Time) bool { return adoptions[id] == nil })
		for from, list := range adoptions {
			if _, asked := lastSeen[from]; !asked || g.ping(ctx, from) {
				lastSeen[from] = time.Now()
			}
			if time.Since(lastSeen[from]) >= adoptAfter {
				g.adopt(ctx, from, list)
			}
		}
	}
}

// adoptions returns an Adopt record for each standby job that has not expired, grouped by supervisor.
func (g *Gateway) adoptions() map[record.NodeID][]record.Adopt {
	by := map[record.NodeID][]record.Adopt{}
	for _, j := range g.jobs.withRole(standingBy) {
		j.mu.Lock()
		// Take over a job only if its body is stored here, because the job would otherwise fail.
		_, hasBody := g.cfg.Blobs.Size(j.signed.Value.Body)
		if from := j.logged.supervisor; hasBody && j.signed.Value.Expires >= g.now() {
			by[from] = append(by[from], record.Adopt{Job: j.ref, Epoch: j.state.Epoch + 1})
		}
		j.mu.Unlock()
	}
	return by
}

func (g *Gateway) adopt(ctx context.Context, from record.NodeID, list []record.Adopt) {
	for _, a := range list {
		err := g.log.write(ctx, record.Entry{
			Kind: record.TypeAdopt, Stream: a.Job, Idem: idem(fmt.Sprint("adopt", a.Epoch), a.Job), Adopt: &a,
		})
		if err == nil {
			g.cfg.Log.Info("adopted job", "job", a.Job.JobID(), "from", from.Short())
		} else if ctx.Err() == nil { // another gateway adopted the job first, or the job has ended
			g.cfg.Log.Warn("adopt", "job", a.Job.JobID(), "from", from.Short(), "err", err)
		}
	}
}

func (g *Gateway) ping(ctx context.Context, id record.NodeID) bool {
	ctx, cancel := context.WithTimeout(ctx, pingEvery)
	defer cancel()
	_, err := wire.Call(ctx, g.cfg.Open, id, wire.Status, wire.StatusRequest{})
	return err == nil
}
