package gateway

import (
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/storage"
	"idlemesh/mesh/internal/joblimits"
	"idlemesh/mesh/wire"
)

const (
	// maxWait is the longest wait for a provider, in milliseconds.
	maxWait = 30 * env.Day
	maxWall = joblimits.MaxWall
)

// These constants limit a tenant's open jobs and tasks. Requiring funds is not enough to prevent flooding, because a
// job that is refunded costs the tenant nothing.
const (
	maxJobs    = 10_000
	maxWaiting = 100_000 // tasks
)

// checkTerms rejects a request whose terms are out of range, or that would exceed its tenant's load.
func checkTerms(q wire.JobRequest, m record.Mesh, l load, now record.Millis) error {
	t := q.Job.Value
	invalid := func(why string, args ...any) error {
		return wire.Refuse(wire.Invalid, "submit: "+fmt.Sprintf(why, args...))
	}
	if err := joblimits.CheckTerms(t); err != nil {
		return invalid("%v", err)
	}
	switch {
	case len(q.Body) > storage.MaxBody:
		return invalid("the job's body has %d bytes, the limit is %d", len(q.Body), storage.MaxBody)
	case blob.Sum(q.Body) != t.Body:
		return invalid("the body does not match the hash in the job")
	case t.Expires < now:
		return invalid("the job has expired; check this machine's clock")
	case t.Expires > now+maxWait:
		return invalid("the job must expire within 30 days; check this machine's clock")
	}
	if id, outside := m.OutsideRegion(t); outside {
		return wire.RefuseRegion(id, t.Needs.Region)
	}
	if l.jobs+1 > maxJobs || l.tasks+int(t.Shards) > maxWaiting {
		return &wire.Error{Code: wire.Funds,
			Text: fmt.Sprintf("submit: %d jobs with %d tasks are open; the limit per tenant is %d jobs and %d tasks",
				l.jobs, l.tasks, maxJobs, maxWaiting), Next: "wait for some to end, or meshctl job cancel"}
	}
	return nil
}

func checkPool(t record.Job, body record.Body) error {
	switch {
	case !body.Pool:
		return nil
	case body.Overflow < 0:
		return &wire.Error{Code: wire.Invalid, Next: "restrict the pool to named providers instead",
			Text: "submit: a pool's nodes are always chosen by auction, so its overflow cannot be never"}
	case body.Service || t.Preemptions > 0 && !isElastic(t, body):
		return wire.Refuse(wire.Invalid,
			"submit: a pool cannot be a service, and cannot allow preemptions without retries")
	}
	return nil
}

// checkBodyLimits rejects a job whose body exceeds a fixed limit.
func checkBodyLimits(t record.Job, body record.Body) error {
	if err := joblimits.CheckBody(t, body); err != nil {
		return wire.Refuse(wire.Invalid, "submit: "+err.Error())
	}
	return nil
}

// checkDurable rejects a durable service whose options would keep it from being saved.
func checkDurable(t record.Job, body record.Body) error {
	canBeSaved := t.Shards == 1 && body.Service && !body.Record && body.Secrets == nil
	if t.IsDurable() && !canBeSaved {
		return wire.Refuse(wire.Invalid, "submit: a durable service has one task, no transcript and no secrets")
	}
	return nil
}

// checkMode rejects a job that asks for checks that no one could run.
func checkMode(t record.Job, body record.Body) error {
	if t.Check != record.Unchecked && body.Secrets != nil {
		return wire.Refuse(wire.Invalid,
			"submit: a job with secrets cannot be checked, because a checker would need them")
	}
	return nil
}
