package gateway

import (
	"cmp"
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/rendezvous"
	"idlemesh/mesh/gateway/internal/verifier"
	"idlemesh/mesh/internal/plan"
	"idlemesh/mesh/wire"
)

// isElastic reports whether a job is a pool whose lost tasks are replaced.
func isElastic(t record.Job, body record.Body) bool { return body.Pool && t.Retries > 0 }

func (j *job) isElasticLocked() bool { return isElastic(j.signed.Value, j.body) }

// joinPool makes attempts that have not started the ranks of one pool that is not elastic.
func joinPool(job record.Ref, size int, ranks []*attempt) {
	slices.SortFunc(ranks, func(a, b *attempt) int { return cmp.Compare(a.Lease.Value.Shard, b.Lease.Value.Shard) })
	var leases []wire.Route
	for _, a := range ranks {
		leases = append(leases, a.route())
	}
	p := rendezvous.NewPool(job, size, leases)
	for _, a := range ranks {
		a.pool = p
	}
}

// linkToPool connects an attempt's task to the other ranks until ctx is cancelled.
func (a *attempt) linkToPool(ctx context.Context, pools *rendezvous.Service, checks *verifier.Service) {
	rank := int(a.Lease.Value.Shard)
	if !isElastic(a.Terms, a.Body) {
		pools.Link(ctx, a.pool, rank, a.route())
		return
	}
	a.job.mu.Lock()
	p := a.job.elasticPoolLocked()
	a.job.mu.Unlock()
	link := rendezvous.Link{Route: a.route()}
	if log, done := checks.RecordPool(a.job.signed, link.Lease, a.linkStart()); log != nil {
		defer done()
		link.Log = log
	}
	select {
	case <-a.inLedger:
		pools.LinkElastic(ctx, p, rank, link)
	case <-ctx.Done():
	}
}

func (a *attempt) linkStart() verifier.LinkStart {
	switch {
	case a.Fresh || a.From != nil:
		return verifier.NewLease
	case a.epoch == a.Lease.Value.Epoch:
		return verifier.Restarted
	}
	return verifier.TakenOver
}

func (j *job) elasticPoolLocked() *rendezvous.ElasticPool {
	if j.placement.elastic == nil {
		j.placement.elastic = rendezvous.NewElasticPool(len(j.plan.Tasks))
	}
	return j.placement.elastic
}

// endRanksLocked tells an elastic pool which of its tasks will not run again.
func (j *job) endRanksLocked() {
	if !j.isElasticLocked() {
		return
	}
	for rank, t := range j.plan.Tasks {
		if t.Phase == plan.Done || t.Phase == plan.Failed {
			j.elasticPoolLocked().End(rank)
		}
	}
}
