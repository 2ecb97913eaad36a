package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway"
	"idlemesh/mesh/wire"
)

// Problems returns what is wrong with the node now. It does not wait for the network.
func (n *Node) Problems() (all []wire.Problem) {
	if p := n.duplicate.Load(); p != nil { // The roles have not started.
		return []wire.Problem{*p}
	}
	all = slices.Clone(n.diskStatus().problems)
	if p := n.clockCheck.problem.Load(); p != nil {
		all = append(all, *p)
	}
	if p := n.outdated.Load(); p != nil {
		all = append(all, *p)
	}
	if err := n.blobs.Err(); err != nil {
		all = append(all, wire.Problem{Kind: wire.ProblemIO, Blocking: true, Detail: err.Error() + "; restart the node"})
	}
	if n.keeper != nil {
		all = slices.Concat(all, n.keeperProblems(), n.splitProblems())
	}
	if n.gateway != nil {
		all = append(all, n.gateway.Problems()...)
	}
	if n.provider != nil {
		all = append(all, n.provider.Problems()...)
	}
	return all
}

// Health returns why the node cannot do its job now, or nil.
func (n *Node) Health() error {
	for _, p := range n.Problems() {
		if p.Blocking {
			return errors.New(p.Detail)
		}
	}
	return nil
}

// monitorEvery is the interval at which a node looks for problems to log.
const monitorEvery = 3 * time.Second

// logProblems logs the start and the end of each kind of problem, until ctx is cancelled. A problem must be seen twice,
// so that starts and elections are not logged as faults.
func (n *Node) logProblems(ctx context.Context) error {
	seen := map[wire.ProblemKind]int{}
	for delay.Sleep(ctx, monitorEvery) {
		all := n.Problems()
		for _, kind := range wire.ProblemKinds() {
			i := slices.IndexFunc(all, func(p wire.Problem) bool { return p.Kind == kind })
			if i < 0 {
				if seen[kind] >= 2 {
					n.cfg.Log.Info("problem resolved", "kind", string(kind))
				}
				delete(seen, kind)
			} else if seen[kind]++; seen[kind] == 2 {
				n.cfg.Log.Warn("problem", "kind", string(kind), "why", all[i].Detail)
			}
		}
	}
	return nil
}

// usage caches the figures that are too costly to compute for every caller.
type usage struct {
	mu       sync.Mutex
	at       time.Time
	diskFree uint64
	gateway  gateway.Stats
}

func (n *Node) currentUsage() (diskFree uint64, s gateway.Stats) {
	u := &n.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.at) > time.Second {
		u.at = time.Now()
		u.diskFree, _ = blob.FreeSpace(cmp.Or(n.cfg.Dir, ".")) // The roles report a directory that fails.
		if n.gateway != nil {
			u.gateway = n.gateway.Stats()
		}
	}
	return u.diskFree, u.gateway
}

func (n *Node) health(_ context.Context, c wire.Caller, _ wire.StatusRequest) (wire.HealthReply, error) {
	rep := wire.HealthReply{SystemTime: record.At(n.clock.System()), Time: record.At(n.clock.Now())}
	if n.cfg.Gateway || n.cfg.Keeper || c.Roles&wire.Operator != 0 {
		free, s := n.currentUsage()
		rep.Problems, rep.DiskFree, rep.Queued, rep.Providers = n.Problems(), free, uint32(s.Queued), uint32(s.Providers)
	}
	return rep, nil
}

// leadership reports whether a keeper knows a leader, and whether it is that leader. A mesh's only keeper always is.
func (n *Node) leadership() (known, leads bool) {
	q := n.quorum.Load()
	if q == nil {
		return true, true
	}
	id, known := q.Leader()
	return known, known && id == n.ID()
}
