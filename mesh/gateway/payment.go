package gateway

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"sync"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// showEvery is the interval, in milliseconds, at which a running lease's latest voucher is shown as spent.
const showEvery = 60_000

// A paymentState tracks the vouchers that this gateway has issued for an attempt.
type paymentState struct {
	last      record.Voucher
	shown     record.Millis // when a voucher was last shown as spent; initially the attempt's start
	toppingUp record.Amount // the top-up of the lease's reserve that is in flight; guarded by the job's mutex
}

// pay issues a voucher for the work that a running task has reported. The amount is capped at the work
// that the device could have done in the elapsed time.
func (g *Gateway) pay(a *attempt, e wire.LeaseEvent) {
	p, now := &a.payment, g.env.Now()
	task, leased := a.task()
	if !leased {
		return // the lease is not in the ledger yet
	}
	a.Took = now - a.begin
	mine := p.last.N
	p.last.N = max(mine, e.Paid) // the provider may hold vouchers issued before a gateway restart
	v, more := account.PaymentTerms{Rate: a.Lease.Value.Rate, Reserve: task.Reserve}.Pay(e.Work, a.MaxWork(), p.last)
	p.last = v
	if !more && e.Paid >= mine {
		return
	}
	signed, err := record.Sign(g.env.Key, v)
	if err != nil {
		g.env.Log.Error("voucher", "job", a.job.ref.JobID(), "err", err)
		return
	}
	g.sendVoucher(a.provider(), signed)
	a.job.mu.Lock()
	defer a.job.mu.Unlock()
	// If a run with a snapshot is lost, only the work up to that snapshot is paid, so its vouchers would overstate.
	if more && now-p.shown >= showEvery && a.snapshotLocked() == nil {
		p.shown = now
		a.job.tasks[a.Lease.Value.Shard].vouched = v.Amount
	}
}

// maxVouchers limits how many vouchers are sent in one RPC. The provider verifies them as a batch.
const maxVouchers = 1024

// pendingVouchers queues the vouchers that have not been sent to their providers yet.
type pendingVouchers struct {
	mu sync.Mutex
	to map[record.NodeID][]record.Raw // a key is present while a goroutine is sending to that node
}

// take removes and returns the vouchers queued for a node. When it returns nil, the sending goroutine must exit.
func (p *pendingVouchers) take(to record.NodeID) []record.Raw {
	p.mu.Lock()
	defer p.mu.Unlock()
	due := p.to[to]
	p.to[to] = nil
	if due == nil {
		delete(p.to, to)
	}
	return due
}

// sendVoucher queues a voucher for a provider. Vouchers queued during an RPC are sent together in the next one. A
// lost or dropped voucher is harmless, because amounts are cumulative.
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
	g.env.Work.Go(func(ctx context.Context) {
		for due := p.take(to); due != nil; due = p.take(to) {
			short, cancel := context.WithTimeout(ctx, env.ProviderTimeout)
			if _, err := wire.Call(short, g.env.Open, to, wire.Pay, wire.PayRequest{Vouchers: due}); err != nil {
				g.env.Log.Debug("pay", "node", to.Short(), "err", err)
			}
			cancel()
		}
	})
}

// updatePaused records whether a run is paused because its credits ran out. It tops up a paused run from the
// unreserved part of the escrow, which may include credits that the tenant has added.
func (g *Gateway) updatePaused(a *attempt, paused bool) {
	j, l := a.job, a.Lease.Value
	j.mu.Lock()
	defer j.mu.Unlock()
	task, leased := a.taskLocked()
	j.tasks[l.Shard].paused = paused
	if !paused || !leased {
		return
	}
	j.feed.broadcast(g.env.Now(), wire.JobEvent{
		Kind: wire.Paused, Shard: l.Shard, Attempt: task.Runs(), Node: a.provider(),
	})
	more := j.plan.ExtraAfter(j.pendingLocked())
	if more == 0 || a.payment.toppingUp > 0 {
		return
	}
	a.payment.toppingUp = more
	g.env.Work.Go(func(ctx context.Context) {
		key := sha256.Sum256(binary.BigEndian.AppendUint64(append([]byte("raise"), task.Lease[:]...),
			uint64(task.Reserve)))
		err := g.env.Ledger.Write(ctx, record.Entry{
			Kind: record.TypeTopUp, Stream: j.ref, Idem: key,
			TopUp: &record.TopUp{Job: j.ref, Lease: task.Lease, Amount: more},
		})
		if err != nil && ctx.Err() == nil {
			g.env.Log.Warn("cannot top up a paused task", "job", j.ref.JobID(), "shard", l.Shard, "err", err)
		}
		j.mu.Lock()
		defer j.mu.Unlock()
		a.payment.toppingUp = 0
	})
}

// blameHeartbeats suspends a provider for a day if its heartbeats have claimed over twice the work of its receipt. Only
// a task that exits is judged, because a service or an interrupted task may bill less than it has reported.
func (g *Gateway) blameHeartbeats(a *attempt, r record.Receipt) {
	if r.End == record.Exited && !a.Body.Service && !a.Body.Pool && a.payment.last.Work/2 > r.Usage.Billable() {
		g.env.Log.Warn("provider suspended", "node", a.provider().Short(), "job", r.Job.JobID(),
			"why", "its heartbeats claimed more work than its receipt")
		g.fleet.Suspend(a.provider(), g.env.Now()+env.Day)
	}
}
