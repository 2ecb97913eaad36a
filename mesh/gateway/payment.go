package gateway

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"sync"
	"sync/atomic"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// postEvery is how many milliseconds of vouchers a provider may hold that the log has not.
const postEvery = 60_000

// A paymentState is what this gateway has promised for an attempt.
type paymentState struct {
	last    record.Voucher
	posted  record.Millis // when the last was that went to the log; at first, when it began
	raising atomic.Bool   // the lease is being given more of the escrow
}

// pay answers what a run says of its work with a voucher. A run that says nothing is not paid,
// nor one that claims more than its device can do.
func (g *Gateway) pay(a *attempt, e wire.LeaseEvent) {
	p, now := &a.payment, g.now()
	task, running := a.task()
	if !running {
		return // the log has not taken it yet
	}
	a.took = now - a.begin
	mine := p.last.N
	p.last.N = max(mine, e.Paid) // from before a restart
	v, more := account.Pace{Rate: a.lease.Value.Rate, Reserve: task.Reserve}.Pay(e.Work, a.mostWork(), p.last)
	if p.last = v; !more && e.Paid >= mine {
		return
	}
	signed, err := record.Sign(g.cfg.Key, v)
	if err != nil {
		g.cfg.Log.Error("voucher", "job", a.job.ref.JobID(), "err", err)
		return
	}
	g.sendVoucher(a.provider(), signed)
	a.job.mu.Lock()
	defer a.job.mu.Unlock()
	// What is saved is paid when the run is lost, and the rest to whoever does it again.
	if more && now-p.posted >= postEvery && a.snapshotLocked() == nil {
		p.posted = now
		g.work.Go(func(ctx context.Context) { _ = g.postVoucher(ctx, a, signed) }) // the run may have ended meanwhile
	}
}

func (g *Gateway) postVoucher(ctx context.Context, a *attempt, v record.Signed[record.Voucher]) error {
	return g.log.write(ctx, record.Entry{Kind: record.TypeVoucher, Stream: a.job.ref, Idem: v.Ref(), Voucher: &v})
}

// maxVouchers is how many go to a provider at once; it verifies them together.
const maxVouchers = 1024

// pendingVouchers are those that providers are still to get.
type pendingVouchers struct {
	mu sync.Mutex
	to map[record.NodeID][]record.Raw // has a key while somebody sends to that node
}

// take returns what is due; after none, its caller sends no more.
func (p *pendingVouchers) take(to record.NodeID) []record.Raw {
	p.mu.Lock()
	defer p.mu.Unlock()
	due := p.to[to]
	if p.to[to] = nil; due == nil {
		delete(p.to, to)
	}
	return due
}

// sendVoucher sends one to a provider, with what others come due until it has answered. One
// that is lost, or left out, is followed by another that pays for it too.
func (g *Gateway) sendVoucher(to record.NodeID, v record.Signed[record.Voucher]) {
	p := &g.vouchers
	p.mu.Lock()
	defer p.mu.Unlock()
	due, sending := p.to[to]
	if len(due) < maxVouchers {
		p.to[to] = append(due, v.Raw())
	}
	if sending {
		return
	}
	g.work.Go(func(ctx context.Context) {
		for due := p.take(to); due != nil; due = p.take(to) {
			short, cancel := context.WithTimeout(ctx, providerTimeout)
			if _, err := wire.Call(short, g.cfg.Open, to, wire.Pay, wire.PayRequest{Vouchers: due}); err != nil {
				g.cfg.Log.Debug("pay", "node", to.Short(), "err", err)
			}
			cancel()
		}
	})
}

// notePause notes whether a run stands still for want of funds. One that does gets a share of
// what the escrow has free, such as what its tenant has added.
func (g *Gateway) notePause(a *attempt, paused bool) {
	j, l := a.job, a.lease.Value
	j.mu.Lock()
	defer j.mu.Unlock()
	task, running := a.taskLocked()
	if j.tasks[l.Shard].paused = paused; !paused || !running {
		return
	}
	j.feed.pass(g.now(), wire.JobEvent{Kind: wire.Paused, Shard: l.Shard, Attempt: l.Attempt, Node: a.provider()})
	more := j.state.Extra()
	if more == 0 || a.payment.raising.Swap(true) {
		return
	}
	g.work.Go(func(ctx context.Context) {
		defer a.payment.raising.Store(false)
		key := sha256.Sum256(binary.BigEndian.AppendUint64(append([]byte("raise"), task.Lease[:]...), uint64(task.Reserve)))
		err := g.log.write(ctx, record.Entry{Kind: record.TypeTopUp, Stream: j.ref, Idem: key, TopUp: &record.TopUp{Job: j.ref, Lease: task.Lease, Amount: more}})
		if err != nil && ctx.Err() == nil {
			g.cfg.Log.Warn("a task stands still", "job", j.ref.JobID(), "shard", l.Shard, "err", err)
		}
	})
}

// settle checks a receipt, keeps the outputs and pays; payout, fee, holdback and refund
// follow from the entry by ledger/account.
func (g *Gateway) settle(ctx context.Context, a *attempt, end wire.LeaseEvent) error {
	r := *end.Receipt
	a.stop = a.job.unwanted()
	if err := a.check(r.Value); err != nil {
		return err
	}
	if err := g.keepOutputs(ctx, a, r.Value, end.Manifest); err != nil {
		return err
	}
	for {
		before, _ := a.task()
		err := g.postReceipt(ctx, a, r)
		if err == nil {
			g.sample(a, r)
			return nil
		}
		if after, _ := a.task(); after.Vouched <= before.Vouched { // else the provider has posted a voucher meanwhile
			return err
		}
	}
}

// postReceipt pays what a receipt comes to, and never less than what has been posted.
func (g *Gateway) postReceipt(ctx context.Context, a *attempt, r record.Signed[record.Receipt]) error {
	j, l := a.job, a.lease.Value
	j.mu.Lock()
	t, last := j.state.Tasks[l.Shard], j.state.Last(r)
	j.mu.Unlock()
	var list []record.Entry
	if a.unlogged {
		list, t.Reserve = append(list, a.leaseEntry()), l.Reserve
	}
	v := record.Voucher{Lease: a.lease.Ref(), Epoch: l.Epoch, N: a.payment.last.N + 1, Amount: t.Vouched, Receipt: r.Ref()}
	if r.Value.End.Paid() {
		v.Work = r.Value.Usage.Work
		v.Amount = max(v.Amount, min(account.Charge(l.Rate, v.Work), t.Reserve))
	}
	signed, err := record.Sign(g.cfg.Key, v)
	if err != nil {
		return err
	}
	return g.log.write(ctx, append(list, record.Entry{Kind: record.TypeSettle, Stream: j.ref, Idem: r.Ref(), Settle: &record.Settle{Receipt: r, Voucher: signed, Last: last}})...)
}

// paySaved pays a provider whose run was lost for what others need not do again: no more,
// for the rest is paid to whoever does it.
func (g *Gateway) paySaved(ctx context.Context, a *attempt) error {
	j, l := a.job, a.lease.Value
	j.mu.Lock()
	s, task, posted := a.snapshotLocked(), j.state.Tasks[l.Shard], j.state.Posted(a.lease.Ref())
	j.mu.Unlock()
	if a.took = g.now() - a.begin; s == nil || s.own > a.mostWork() {
		return nil
	}
	v := record.Voucher{Lease: s.lease, Epoch: l.Epoch, N: max(a.payment.last.N, posted) + 1, Work: s.own, Amount: min(account.Charge(l.Rate, s.own), task.Reserve)}
	if v.Amount <= task.Vouched {
		return nil
	}
	signed, err := record.Sign(g.cfg.Key, v)
	if err != nil {
		return err
	}
	return g.postVoucher(ctx, a, signed)
}

// cut ends a lease that came to nothing, so that the task can be leased again. What was
// posted is paid, by whomever it was.
func (g *Gateway) cut(ctx context.Context, a *attempt) error {
	ref := a.lease.Ref()
	return g.log.write(ctx, record.Entry{Kind: record.TypeCut, Stream: a.job.ref, Idem: idem("cut", ref), Cut: &record.Cut{Lease: ref, Preempted: a.leaveBy.Load() != 0}})
}
