package client

import (
	"cmp"
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A Queue holds the open jobs of all members of a team.
type Queue struct {
	// Jobs has the running jobs first, and then the waiting ones of the member that goes next.
	Jobs []wire.QueuedJob
	// Silent lists the gateways that have not answered. Their jobs are missing.
	Silent []record.NodeID
}

// Queue asks each of a team's gateways for its jobs. It fails if none answers.
func (c *Client) Queue(ctx context.Context) (q Queue, _ error) {
	gateways := c.gateways()
	var failed error
	for _, id := range gateways {
		jobs, err := c.queueOf(ctx, id)
		if err != nil {
			q.Silent = append(q.Silent, id)
			failed = cmp.Or(failed, err)
		}
		q.Jobs = append(q.Jobs, jobs...)
	}
	if len(q.Silent) == len(gateways) {
		return Queue{}, failed
	}
	slices.SortFunc(q.Jobs, compareQueued)
	return q, nil
}

func (c *Client) queueOf(ctx context.Context, gateway record.NodeID) (jobs []wire.QueuedJob, _ error) {
	for page, err := range wire.Stream(ctx, c.endpoint, gateway, wire.Queue, wire.Ack{}) {
		if err != nil {
			return nil, err
		}
		jobs = append(jobs, page.Jobs...)
	}
	return jobs, nil
}

func compareQueued(x, y wire.QueuedJob) int {
	stage := func(j wire.QueuedJob) int {
		switch {
		case j.Running > 0:
			return 0
		case j.Waiting > 0:
			return 1
		}
		return 2
	}
	return cmp.Or(cmp.Compare(stage(x), stage(y)), cmp.Compare(x.Ahead, y.Ahead), cmp.Compare(y.Tier, x.Tier),
		cmp.Compare(x.Created, y.Created), slices.Compare(x.Job[:], y.Job[:]))
}

// EndJob cancels any member's job, or stops it as Stop does. The client's key must be an operator's of the team. The
// ledger records the reason, and the job's tenant sees it; see wire.JobInfo.OperatorNote.
func (c *Client) EndJob(ctx context.Context, job wire.QueuedJob, stop bool, reason string) error {
	s, err := record.Sign(c.key, record.Cancel{Job: job.Job, Reason: reason})
	if err == nil {
		_, err = wire.Call(ctx, c.endpoint, job.Gateway, wire.EndJob, wire.FinishRequest{Cancel: s, Stop: stop})
	}
	return err
}
