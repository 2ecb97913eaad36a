package replica

import (
	"errors"
	"slices"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/gpu/model/protocol"
)

// errReplaced fails a request whose model was replaced by one that cannot answer it.
var errReplaced = errors.New("the model was replaced by one for another task")

// A transfer tracks a task on its current replica. Tasks and results travel in parts, because they may be larger than
// a message.
type transfer struct {
	uploaded int
	result   []byte
	cost     apikey.Picocredits
}

// SubmitTasks is like Submit for a model that does not generate text. Each task yields one event. If that is of kind
// protocol.Stopped, its Text is an encoded protocol.Result.
func (p *Pool) SubmitTasks(
	model, owner string, tasks []protocol.Task, charge func(apikey.Picocredits) error,
) (*RequestGroup, error) {
	return p.SubmitTasksAs(Caller{Owner: owner, Charge: charge}, model, tasks)
}

// SubmitTasksAs is like SubmitTasks for any kind of caller.
func (p *Pool) SubmitTasksAs(c Caller, model string, tasks []protocol.Task) (*RequestGroup, error) {
	o := newRequestGroup(c)
	for _, t := range tasks {
		st := o.add(protocol.EncodeTask(t))
		st.transfer, st.maxResult = new(transfer), maxResult(t)
		if len(st.Request) > protocol.MaxTask {
			return nil, ErrTooLarge
		}
	}
	return p.admit(model, o)
}

// maxResult bounds what a replica can make the server hold, since a group may have thousands of tasks for texts.
func maxResult(t protocol.Task) int {
	const perText, overhead = 64 << 10, 4 << 10
	if t.Texts != nil {
		return len(t.Texts.Texts)*perText + overhead
	}
	return protocol.MaxTask
}

// nextPart returns the part of a task that the replica needs next, if some of it fits in size bytes.
func (st *stream) nextPart(size int) (part protocol.Start, ok bool) {
	if !st.sent {
		*st.transfer = transfer{}
		st.price = apikey.RunningPrice{} // A task that runs again must cost the same.
	}
	part.ID = st.ID
	rest := st.Request[st.transfer.uploaded:]
	part.Request = rest[:min(len(rest), max(size-part.Size(), 0))]
	if len(part.Request) < min(len(rest), 1<<10) || len(rest) == 0 { // The first part must hold the task's length.
		return part, false
	}
	st.transfer.uploaded, st.sent = st.transfer.uploaded+len(part.Request), true
	return part, true
}

// receiveLocked collects the parts of a task's result, and delivers the whole. A task that runs again after a failover
// is charged only for what it costs beyond its earlier runs.
func (st *stream) receiveLocked(ev Event) {
	o := st.group
	st.transfer.cost += ev.Cost
	ev.Cost = st.transfer.cost - min(st.transfer.cost, st.charged)
	st.charged += ev.Cost
	if err := o.charge(ev.Cost); err != nil {
		o.failLocked(err)
	}
	ev.Seen = 0
	if ev.Kind == protocol.Stopped {
		ev.Seen = min(ev.Prompt, protocol.MaxTask)
	}
	o.service.pool.metrics.count(st, ev)
	if st.ended {
		return
	}
	st.transfer.result = append(st.transfer.result, ev.Text...)
	// A task of several calls cannot have cost more than the job that runs it can pay.
	job := st.replica.job
	exceedsEscrow := job.lender == "" && st.transfer.cost.Amount() > job.Escrow
	switch {
	case len(st.transfer.result) > st.maxResult || exceedsEscrow:
		o.failLocked(errInvalidReply)
	case ev.Kind != protocol.Read:
		ev.Index, ev.Cost, ev.Text, st.sent = st.index, st.charged, st.transfer.result, false
		o.events = append(o.events, ev)
		signal(o.notify)
		o.endLocked(st)
	}
}

// failReplacedLocked fails the waiting requests that no version of the model will answer.
func (s *service) failReplacedLocked() {
	for _, st := range slices.Clone(s.waiting) {
		if st.version == nil && st.group.task != s.model.Task() {
			st.group.failLocked(errReplaced)
		}
	}
}
