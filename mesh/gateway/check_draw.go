package gateway

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/verify"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A checkTable holds what the gateway knows about checks. Except for the cached collateral, the snapshots and the
// distrusted checkers, it is derived from the ledger, so a restarted gateway resumes its checks.
type checkTable struct {
	wake     chan struct{} // signals that a check is waiting
	versions string
	long     atomic.Bool // a large task is on the gateway's CPU, and has its full time limit

	mu         sync.Mutex
	passed     map[record.NodeID]uint32 // checks that a provider has passed since its last refund
	collateral map[record.NodeID]cachedAmount
	pending    map[record.Ref]*pendingCheck    // by lease
	waiting    []*pendingCheck                 // the pending checks that no worker has taken, oldest first
	resumed    map[record.Ref]snapshot         // snapshots from which drawn leases resumed, until their checks begin
	findings   map[record.Ref]*finding         // findings without a ruling, by lease
	rechecked  map[record.NodeID]uint64        // ledger index up to which a provider's results have been rechecked
	distrusted map[record.NodeID]record.Millis // when a checker that gave a wrong answer may check again
}

type cachedAmount struct {
	amount record.Amount
	until  record.Millis
}

// A pendingCheck is a settled task that this gateway must recompute.
type pendingCheck struct {
	job     *job
	lease   record.Signed[record.Lease]
	receipt record.Signed[record.Receipt]
	paid    record.Amount
	recheck bool // the task was not drawn
}

// A finding is a failed check that awaits its ruling.
type finding struct {
	account.Finding
	job, lease record.Ref
}

func newCheckTable() *checkTable {
	return &checkTable{
		wake: make(chan struct{}, 1), versions: sandbox.Versions(),
		passed: map[record.NodeID]uint32{}, collateral: map[record.NodeID]cachedAmount{},
		pending: map[record.Ref]*pendingCheck{}, resumed: map[record.Ref]snapshot{}, findings: map[record.Ref]*finding{},
		rechecked: map[record.NodeID]uint64{}, distrusted: map[record.NodeID]record.Millis{},
	}
}

// add queues a check, unless it is pending already.
func (t *checkTable) add(c *pendingCheck) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.pending[c.lease.Ref()] == nil {
		t.pending[c.lease.Ref()], t.waiting = c, append(t.waiting, c)
		t.wakeLocked()
	}
}

func (t *checkTable) wakeLocked() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// next returns the check to run now, or nil. The newest goes first, because a tenant may be waiting for it.
func (t *checkTable) next() *pendingCheck {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.waiting) > 0 {
		c := t.waiting[len(t.waiting)-1]
		if t.waiting = slices.Delete(t.waiting, len(t.waiting)-1, len(t.waiting)); t.pending[c.lease.Ref()] == c {
			t.wakeLocked()
			return c
		}
	}
	return nil
}

func (t *checkTable) drop(lease record.Ref) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.pending, lease)
	delete(t.resumed, lease)
}

// jobs lists the jobs that have pending checks.
func (t *checkTable) jobs() (list []record.Ref) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.pending {
		list = append(list, c.job.ref)
	}
	return list
}

func (t *checkTable) expire(now record.Millis) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.collateral, func(_ record.NodeID, c cachedAmount) bool { return c.until < now })
	maps.DeleteFunc(t.distrusted, func(_ record.NodeID, until record.Millis) bool { return until < now })
}

// applyChecks updates the table with a check, an appeal, a ruling, or an entry that may have released collateral.
func (g *Gateway) applyChecks(e entry) {
	t := g.checks
	if c := e.Check; c != nil {
		t.drop(c.Lease)
		if c.Result.Refunds() {
			g.suspend(c.Provider, e.time, c.Result)
		}
	}
	if r := e.Ruling; r != nil {
		if provider, cleared := t.endFinding(*r); cleared {
			g.market.withBook(func(b *market.Book) { b.Reinstate(provider) })
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch c := e.Check; {
	case c != nil && c.Result.Accepts() && !c.Recheck:
		t.passed[c.Provider]++
	case c != nil && c.Result.Refunds():
		delete(t.passed, c.Provider)
		delete(t.collateral, c.Provider)
		if c.Result == record.CheckFailed {
			t.findings[c.Lease] = &finding{account.Finding{
				Accuser: e.by, Provider: c.Provider, Testable: c.Call != nil, Deadline: e.time + record.AppealPeriod,
			}, c.Job, c.Lease}
		}
		g.recheckLocked(c.Provider, e)
	case e.Unstake != nil || e.Vest != nil:
		clear(t.collateral) // The entry names an account, and the cache has keys.
	case e.Appeal != nil && t.findings[e.Appeal.Lease] != nil:
		x := t.findings[e.Appeal.Lease]
		x.Appealed, x.Deadline = true, e.time+record.Judging
	}
}

// endFinding drops a finding. It reports whether the ruling has dismissed the last open one against its provider.
func (t *checkTable) endFinding(r record.Ruling) (provider record.NodeID, cleared bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	x := t.findings[r.Lease]
	if delete(t.findings, r.Lease); x == nil || r.Verdict != record.Dismissed {
		return provider, false
	}
	for _, other := range t.findings {
		if other.Provider == x.Provider {
			return provider, false
		}
	}
	return x.Provider, true
}

// suspectPeriod is how long a provider gets no tasks after a result that is only suspect, in ms.
const suspectPeriod = 3_600_000

func (g *Gateway) suspend(provider record.NodeID, from record.Millis, result record.CheckResult) {
	period := record.Millis(suspectPeriod)
	if result == record.CheckFailed {
		period = suspensionPeriod
	}
	g.market.withBook(func(b *market.Book) { b.Suspend(provider, from+period) })
}

// queueChecksLocked queues the checks of a job's drawn tasks after an entry that concerns them.
func (g *Gateway) queueChecksLocked(j *job, e entry) {
	tasks := j.state.Tasks
	switch {
	case e.Settle != nil && e.Settle.Drawn:
		tasks = tasks[e.Settle.Receipt.Value.Shard:][:1]
	case e.Adopt == nil:
		return
	}
	for _, t := range tasks {
		if t.Drawn && j.logged.supervisor == g.log.self {
			g.checks.add(&pendingCheck{j, *t.Signed, *t.Receipt, t.Paid, false})
		} else if t.Drawn {
			g.checks.drop(t.Lease)
		}
	}
}

// draw decides whether a task is checked. The draw is the gateway's signature over the receipt, which the provider has
// already signed and cannot predict, and it is revealed only by the settlement.
func (g *Gateway) draw(
	ctx context.Context, a *attempt, r record.Signed[record.Receipt], price record.Amount,
) (bool, error) {
	switch {
	case a.terms.Check == record.Unchecked || !r.Value.End.Paid():
		return false, nil
	case a.terms.Check == record.CheckAll:
	// A node that checked itself would prove nothing, and a task that never ran has nothing to check.
	case a.provider() == g.log.self || g.cfg.Checker == nil || r.Value.End != record.Exited && r.Value.Usage.Work == 0:
		return false, nil
	default:
		otherRelease := !g.checks.sameRelease(r.Value.Ran)
		rate := g.checkRate(ctx, a.provider(), price, a.tolerant || otherRelease)
		rate = max(rate, verify.ExcuseRate(a.constrained, otherRelease))
		beacon, err := record.Sign(g.cfg.Key, verify.Draw{Of: r.Ref()})
		if err != nil || !verify.Drawn(beacon.Ref(), r.Ref(), rate) {
			return false, err
		}
	}
	if a.origin != nil {
		g.checks.mu.Lock()
		defer g.checks.mu.Unlock()
		g.checks.resumed[a.lease.Ref()] = *a.origin
	}
	return true, nil
}

// sameRelease reports whether a receipt names the software with which this gateway recomputes tasks.
func (t *checkTable) sameRelease(ran string) bool {
	return ran == t.versions || ran == sandbox.WithLegacyWASI(t.versions)
}

// checkRate returns the provider's sampling rate. If its balances cannot be read, it counts as having no collateral.
// The flag says that a wrong result could not be fined.
func (g *Gateway) checkRate(ctx context.Context, provider record.NodeID, price record.Amount, unfined bool) uint32 {
	t := g.checks
	t.mu.Lock()
	passed, c := t.passed[provider], t.collateral[provider]
	t.mu.Unlock()
	if passed >= record.ProbationChecks && c.until < g.now() {
		ctx, cancel := context.WithTimeout(ctx, balanceTimeout)
		defer cancel()
		b, _ := wire.Ask(ctx, g.log.keepers, wire.Balance, wire.BalanceRequest{Of: provider})
		c = cachedAmount{b.Held + b.Staked, g.now() + balanceCacheTTL}
		t.mu.Lock()
		t.collateral[provider] = c
		t.mu.Unlock()
	}
	rate := verify.CheckRate(passed, price, c.amount)
	if unfined {
		return max(rate, verify.UnfinedRate(passed))
	}
	return rate
}

// These constants limit how far back a refund makes the gateway look for the provider's other results.
const (
	recheckAge  = 30 * day
	maxRechecks = 1000
)

// recheckLocked queues the retained results of a provider that entry e has just refunded. The caller holds the table's
// lock. Nothing happens while the gateway is still reading old entries.
func (g *Gateway) recheckLocked(provider record.NodeID, e entry) {
	from := g.checks.rechecked[provider]
	select {
	case <-g.ready:
		g.checks.rechecked[provider] = e.index
	default:
		return
	}
	g.work.Go(func(ctx context.Context) {
		var settled []entry
		q := wire.QueryRequest{
			Node: provider, Kind: record.TypeSettle, Since: e.time - recheckAge,
			Reverse: true, Size: e.index, Limit: maxRechecks,
		}
		for s, err := range g.log.query(ctx, q) {
			if err != nil || s.index < from {
				break
			}
			if s.by == g.log.self && !s.Settle.Drawn && s.Settle.Receipt.By() == provider {
				settled = append(settled, s)
			}
		}
		for _, s := range slices.Backward(settled) {
			g.recheck(ctx, s)
		}
	})
}

// recheck queues the check of a settlement whose outputs are still retained.
func (g *Gateway) recheck(ctx context.Context, s entry) {
	r := s.Settle.Receipt
	j, err := g.lookUp(ctx, r.Value.Job)
	if err != nil || j.signed.Value.Check == record.Unchecked || s.time+j.signed.Value.Retention < g.now() {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if t := j.state.Tasks[r.Value.Shard]; t.Receipt != nil && t.Lease == r.Value.Lease && t.Checked == 0 {
		g.checks.add(&pendingCheck{j, *t.Signed, r, t.Paid, true})
	}
}
