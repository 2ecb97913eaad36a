package verifier

import (
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/wire"
)

// auditTimeout limits the time from a settlement to the end of its audit.
const auditTimeout = time.Hour

// runAudit has the auditor replay a task. A provider whose receipt is false is suspended, and is challenged if the
// keepers may see the job.
func (v *Service) runAudit(ctx context.Context, c *pendingCase) {
	defer c.release()
	r, provider := c.Receipt.Value, c.Receipt.By()
	limited, cancel := context.WithDeadline(ctx, c.deadline)
	defer cancel()
	rep, err := v.replay(limited, c.Task)
	if err != nil {
		if ctx.Err() == nil {
			v.env.Log.Warn("audit", "job", r.Job.JobID(), "shard", r.Shard, "err", err)
		}
		return
	}
	summary := "the replay matches the receipt"
	if n := len(rep.Findings); !rep.OK && n > 0 {
		summary = "the receipt is false: " + rep.Findings[n-1].Check + ": " + rep.Findings[n-1].Detail
		v.env.Log.Warn("provider suspended", "node", provider.Short(), "job", r.Job.JobID(), "shard", r.Shard,
			"why", summary)
	}
	if !rep.OK {
		if c.Job.Value.Audit == record.AuditAny {
			v.challenge(limited, r)
		}
		v.suspend(provider, v.env.Now(), record.CheckFailed)
	}
	v.jobs.SetAudit(r.Job, r.Shard, summary)
}

// replay lets the auditor download a task's module and transcript, and returns its report.
func (v *Service) replay(ctx context.Context, t Task) (wire.AuditReply, error) {
	body, m, err := v.data.LoadResult(ctx, t.Job, t.Receipt)
	if err != nil {
		return wire.AuditReply{}, err
	}
	sealed, err := v.env.Seal(body, wire.SealBody, v.auditor)
	if err != nil {
		return wire.AuditReply{}, err
	}
	v.data.Grant(v.auditor.ID(), v.env.Now()+record.Span(auditTimeout), body.Module, m.Transcript)
	return wire.Call(ctx, v.env.Open, v.auditor.ID(), wire.Audit,
		wire.AuditRequest{Job: t.Job, Receipt: t.Receipt, Body: sealed, Transcript: m.Transcript})
}

// challenge opens a dispute over a false receipt. To deter frivolous challenges, the ledger takes a deposit from this
// node and gives it to the provider if the keepers find the receipt valid.
func (v *Service) challenge(ctx context.Context, r record.Receipt) {
	_, err := v.env.Ledger.Append(ctx, record.Entry{
		Kind: record.TypeChallenge, Stream: r.Job, Idem: follower.Idem("challenge", r.Lease),
		Challenge: &record.Challenge{Lease: r.Lease, Deadline: v.env.Now() + env.Day},
	})
	if err != nil && ctx.Err() == nil {
		v.env.Log.Warn("cannot challenge a false receipt", "job", r.Job.JobID(), "shard", r.Shard, "err", err)
	}
}
