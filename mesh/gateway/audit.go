package gateway

import (
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/verify"
	"idlemesh/mesh/wire"
)

const (
	auditTimeout     = time.Hour // maximum duration of a replay
	suspensionPeriod = day       // suspensionPeriod is how long a provider gets no tasks after a false receipt, in ms.
)

// sample starts a background audit of a settled task, if the task is eligible for one.
func (g *Gateway) sample(a *attempt, r record.Signed[record.Receipt]) {
	// Skip tasks that cannot be replayed: those without a transcript, and those that use secrets, which an auditor
	// must not see.
	if !a.body.Record || a.body.Secrets != nil {
		return
	}
	if g.cfg.Auditor == (record.PublicKey{}) || r.Value.Root == (record.Ref{}) || !r.Value.End.Paid() ||
		a.terms.Audit == record.AuditNone {
		return
	}
	done, ok := g.claims.use(a.job.ref)
	if !ok {
		return
	}
	g.work.Go(func(ctx context.Context) {
		defer done()
		if err := g.audit(ctx, a, r); err != nil && ctx.Err() == nil {
			g.cfg.Log.Warn("audit", "job", a.job.ref.JobID(), "shard", r.Value.Shard, "err", err)
		}
	})
}

// audit randomly decides whether to replay a task, and has the auditor replay it if so. A provider whose receipt is
// false gets no tasks from this gateway for a day.
func (g *Gateway) audit(ctx context.Context, a *attempt, r record.Signed[record.Receipt]) error {
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	// Draw the random value only now that the settlement is in the ledger. The provider can no longer change its
	// receipt after learning that it will be audited.
	beacon, err := g.drawBeacon(ctx, r.Ref())
	if err != nil {
		return err
	}
	node, by := a.provider(), g.cfg.Auditor.ID()
	g.market.mu.Lock()
	drawn := verify.Drawn(beacon, r.Ref(), verify.Rate(g.market.audited[node]))
	if drawn {
		g.market.audited[node]++
	}
	g.market.mu.Unlock()
	if !drawn {
		return nil
	}
	q, err := g.auditRequest(a, r)
	if err != nil {
		return err
	}
	rep, err := wire.Call(ctx, g.cfg.Open, by, wire.Audit, q)
	if err != nil {
		return err
	}
	summary := "the replay matches the receipt"
	if n := len(rep.Findings); !rep.OK && n > 0 {
		summary = "the receipt is false: " + rep.Findings[n-1].Check + ": " + rep.Findings[n-1].Detail
		g.cfg.Log.Warn("provider suspended", "node", node.Short(), "job", a.job.ref.JobID(),
			"shard", r.Value.Shard, "why", summary)
	}
	if !rep.OK && a.terms.Audit == record.AuditAny {
		g.challenge(ctx, r.Value)
	}
	if !rep.OK {
		g.market.withBook(func(b *market.Book) { b.Suspend(node, g.now()+suspensionPeriod) })
	}
	a.job.mu.Lock()
	defer a.job.mu.Unlock()
	a.job.tasks[r.Value.Shard].audit = summary[:min(len(summary), maxText)]
	return nil
}

// drawBeacon returns a random value for a record that is already committed. The value is the hash of the gateway's
// signature over the current tree head. Providers and keepers cannot predict it, but they can verify it afterwards.
func (g *Gateway) drawBeacon(ctx context.Context, of record.Ref) (record.Ref, error) {
	head, err := wire.Ask(ctx, g.log.keepers, wire.Head, wire.HeadRequest{})
	if err != nil {
		return record.Ref{}, err
	}
	s, err := record.Sign(g.cfg.Key, verify.Draw{Root: head.Root, Of: of})
	if err != nil {
		return record.Ref{}, err
	}
	return s.Ref(), nil
}

// The challenge method opens a dispute over a false receipt. To deter frivolous challenges, the ledger takes a
// deposit from this node and gives it to the provider if the keepers find the receipt valid.
func (g *Gateway) challenge(ctx context.Context, r record.Receipt) {
	_, err := g.log.append(ctx,
		record.Entry{Kind: record.TypeChallenge, Stream: r.Job, Idem: idem("challenge", r.Lease),
			Challenge: &record.Challenge{Lease: r.Lease, Deadline: g.now() + day}})
	if err != nil && ctx.Err() == nil {
		g.cfg.Log.Warn("cannot challenge a false receipt", "job", r.Job.JobID(), "shard", r.Shard, "err", err)
	}
}

func (g *Gateway) auditRequest(a *attempt, r record.Signed[record.Receipt]) (q wire.AuditRequest, err error) {
	m, err := g.readManifest(r.Value.Outputs)
	if err != nil {
		return q, err
	}
	sealed, err := g.seal(a.body, wire.SealBody, g.cfg.Auditor)
	g.storage.grant(g.cfg.Auditor.ID(), g.now()+record.Span(auditTimeout), a.body.Module, m.Transcript)
	return wire.AuditRequest{Job: a.job.signed, Receipt: r, Body: sealed, Transcript: m.Transcript}, err
}
