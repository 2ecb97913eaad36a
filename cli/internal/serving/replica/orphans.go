package replica

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// versionLabel has the same value on all unsplit replicas that can stand in for each other.
const versionLabel = "replica"

// The version method returns the value of versionLabel, which covers the model, its module and the tenant's terms.
func (m Mesh) version(model *catalogue.Entry) string {
	r, h := m.request(model), sha256.New()
	h.Write(r.Module)
	_ = json.NewEncoder(h).Encode([]any{ // These values can all be encoded.
		model.Hash, model.Engine, r.Args, r.Tier, r.MaxPrice, r.MaxTotal, r.Needs, r.Audit, r.Auditors, r.Retention,
	})
	return fmt.Sprintf("%.8x", h.Sum(nil))
}

// Orphans holds the running replicas of processes that were killed. It is safe for concurrent use.
type Orphans struct {
	mesh Mesh
	mu   sync.Mutex
	jobs []wire.JobInfo
}

// Sweep cancels the replicas that an earlier run of this server left behind.
func (m Mesh) Sweep(ctx context.Context) error {
	_, err := m.TakeOver(ctx, []string{m.Server}, nil, 0)
	return err
}

// TakeOver finds the replicas of servers that no longer run. It keeps up to n that Launch could have started for the
// model, and cancels the others. The caller must call Orphans.Cancel.
func (m Mesh) TakeOver(ctx context.Context, servers []string, model *catalogue.Entry, n int) (*Orphans, error) {
	o := &Orphans{mesh: m}
	for _, server := range servers {
		for job, err := range m.Client.Jobs(ctx, wire.JobsRequest{Labels: map[string]string{serverLabel: server}}) {
			switch {
			case err != nil:
				return nil, err
			case job.Ended != 0:
			case len(o.jobs) < n && isWorthAdopting(job) && job.Labels[versionLabel] == m.version(model):
				o.jobs = append(o.jobs, job)
			default:
				m.cancelOrphan(ctx, job)
			}
		}
	}
	return o, nil
}

// isWorthAdopting reports whether a replica has a node, and is not about to be renewed.
func isWorthAdopting(job wire.JobInfo) bool {
	return job.Running > 0 && time.Since(job.Created.Time()) < renewAfter && job.Spent <= job.Terms.MaxTotal/2
}

func (m Mesh) cancelOrphan(ctx context.Context, job wire.JobInfo) {
	m.Log.Info("cancelling a replica left by the previous run", "job", job.Job.JobID())
	m.stop(ctx, job.Job)
}

func (o *Orphans) take() (job wire.JobInfo, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.jobs) == 0 {
		return job, false
	}
	job, o.jobs = o.jobs[0], o.jobs[1:]
	return job, true
}

// Cancel cancels the replicas that have not been adopted.
func (o *Orphans) Cancel(ctx context.Context) {
	for job, ok := o.take(); ok; job, ok = o.take() {
		o.mesh.cancelOrphan(ctx, job)
	}
}

// Before wraps launch in a Launcher that adopts the orphans first, and starts new replicas only when none is left. It
// is only for the model that was passed to TakeOver.
func (o *Orphans) Before(launch Launcher) Launcher {
	return func(ctx context.Context, model *catalogue.Entry, avoid []record.NodeID) (Job, error) {
		for orphan, ok := o.take(); ok; orphan, ok = o.take() {
			job, err := o.mesh.adopt(ctx, orphan, model)
			if err == nil {
				return job, nil
			}
			o.mesh.Log.Info("the replica cannot be taken over", "job", job.Name, "why", err)
			job.Stop()
		}
		return launch(ctx, model, avoid)
	}
}

// adopt waits until an orphan has loaded its model, and makes it drop the requests of its earlier pool.
func (m Mesh) adopt(ctx context.Context, orphan wire.JobInfo, model *catalogue.Entry) (Job, error) {
	job := m.jobOf(ctx, orphan.Job, orphan.Terms.MaxTotal-orphan.Spent)
	m.Log.Info("taking over a replica left by the previous run", "job", job.Name)
	if m.Submitted != nil {
		m.Submitted(orphan.Job)
	}
	if err := m.load(ctx, orphan.Job, model, &job); err != nil {
		return job, err
	}
	if due := orphan.Created.Time().Add(renewAfter); due.Before(job.Renew) {
		job.Renew = due
	}
	// The module ignores a call unless its number exceeds all earlier ones. The time in microseconds does, because the
	// previous pool cannot have made calls that fast.
	job.lastCall = uint64(time.Now().UnixMicro())
	job.traced = maxTraced / 8 * 7 // The trace may be nearly full, so only a little is added to it.
	ctx, cancel := context.WithTimeout(ctx, leaseWait)
	defer cancel()
	_, err := job.Call(ctx, protocol.Encode(protocol.Call{Number: job.lastCall, Reset: true}))
	return job, err
}
