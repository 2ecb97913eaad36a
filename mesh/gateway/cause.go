package gateway

import (
	"cmp"
	"context"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/plan"
	"idlemesh/mesh/wire"
)

// causeLocked returns a detailed error for a job that closes unfinished, or nil if the reason needs no detail.
func (j *job) causeLocked(why record.Reason) *wire.Error {
	switch {
	case j.failure.cause != nil:
		return j.failure.cause
	case why == record.GivenUp:
		e := &wire.Error{
			Code: wire.Internal, Text: "the task has used all of its retries",
			Next: "submit it again, with more --retries",
		}
		if j.body.Pool {
			e.Next = "submit it again: a pool cannot continue after losing a task"
		}
		for i, t := range j.state.Tasks {
			if t.Phase == plan.Failed {
				e.Text = fmt.Sprintf("task %d was lost %d times, most recently by %s: %s", i, t.Attempt, t.Node.Short(),
					cmp.Or(j.failure.lastLoss, "the gateway was restarted meanwhile"))
				break
			}
		}
		return e
	case why == record.Unaffordable:
		return &wire.Error{Code: wire.Funds,
			Text: fmt.Sprintf("the remaining budget of %v credits is too small for another attempt",
				j.signed.Value.MaxTotal+j.state.Added),
			Next: "submit it again, with a larger --max-total"}
	case why == record.Expired:
		return &wire.Error{
			Code: wire.NoMatch, Text: "no provider accepted the job before it expired", Next: "meshctl node status",
		}
	}
	return nil
}

// storeCause seals and stores the cause of a job's failure, and returns its hash for the Close entry. If storing
// fails, it returns zero and the job closes with only its reason code.
func (g *Gateway) storeCause(j *job, e *wire.Error) record.Ref {
	until := causeRetention(j.signed.Value, g.now())
	if e == nil {
		return record.Ref{}
	}
	sealed, err := g.seal(*e, wire.SealCause,
		append(g.mesh().GatewayKeys(j.signed.Value.Gateways()), j.signed.Key, g.cfg.Key.PublicKey())...)
	var refs []record.Ref
	if err == nil {
		refs, err = g.cfg.Blobs.PutAll(until, sealed)
	}
	if err != nil {
		g.cfg.Log.Warn("cannot store the cause of a job's failure", "job", j.ref.JobID(), "err", err)
		return record.Ref{}
	}
	g.grantToGateways(j, until, record.Blob{Ref: refs[0]})
	return refs[0]
}

// causeRetention returns the time until which the cause of a job's failure is kept.
func causeRetention(t record.Job, ended record.Millis) record.Millis {
	return max(retainUntil(t), (ended + t.Retention).WholeHour())
}

// restoreCauseLocked is called for a Close entry by one of the job's gateways. It shares the cause of the failure with
// the job's other gateways, or copies the cause from them.
func (g *Gateway) restoreCauseLocked(j *job, e entry) {
	cause, until := record.Blob{Ref: e.Close.Detail}, causeRetention(j.signed.Value, e.time)
	if cause.Ref == (record.Ref{}) || !j.signed.Value.Replicated() || until < g.now() {
		return
	}
	if g.grantToGateways(j, until, cause); j.failure.cause != nil {
		return
	}
	g.copyLater(j, cause.Ref, until, func(ctx context.Context) error {
		if err := g.copyBlob(ctx, j.signed.Value.Gateways(), cause); err != nil {
			return err
		}
		j.mu.Lock()
		j.failure.cause = g.readCause(cause.Ref)
		j.mu.Unlock()
		return g.cfg.Blobs.PinAll(until, cause.Ref)
	})
}

// taskFailure returns the error of a finished task, or nil if it succeeded. For a service, reaching the time limit
// counts as success.
func taskFailure(task int, r record.Receipt, service bool) *wire.Error {
	why := r.End.String()
	switch {
	case r.End == record.Exited && r.Exit == 0 || r.End == record.TimedOut && service:
		return nil
	case r.End == record.Exited:
		why = fmt.Sprintf("the module exited with code %d", r.Exit)
	}
	return &wire.Error{Code: wire.Internal, Text: fmt.Sprintf("task %d: %s", task, why)}
}

const maxCause = 64 << 10 // bytes, sealed

// readCause returns the error that storeCause stored, or nil if there is none or it has expired.
func (g *Gateway) readCause(ref record.Ref) *wire.Error {
	var e wire.Error
	if g.unsealBlob(ref, maxCause, wire.SealCause, &e) != nil {
		return nil
	}
	return &e
}
