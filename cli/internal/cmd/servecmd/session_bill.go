package servecmd

import (
	"context"
	"fmt"
	"sync"
	"time"

	"idlemesh/cli/internal/serving/replica"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// settlementWait is how long a command waits for the final prices of its stopped replicas.
const settlementWait = 10 * time.Second

// A sessionBill is what a session has cost the account, with loading, rent and failed starts.
type sessionBill struct {
	credits float64
	partial bool // some job has not been settled yet
	// The unchecked field is set if some job that has cost credits allows no checks.
	unchecked bool
}

func (b sessionBill) String() string {
	if b.partial {
		return fmt.Sprintf("at least %.9f cr; meshctl job ls shows the rest once it is settled", b.credits)
	}
	return fmt.Sprintf("%.9f cr", b.credits)
}

// uncheckedText returns the end of a bill for responses that no check could cover, or "".
func (b sessionBill) uncheckedText() string {
	if b.unchecked {
		return " · unchecked"
	}
	return ""
}

// A jobList collects the jobs of a session's replicas. It is safe for concurrent use.
type jobList struct {
	mu   sync.Mutex
	refs []record.Ref
}

func (l *jobList) add(job record.Ref) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refs = append(l.refs, job)
}

// bill adds up the jobs of a pool that has stopped. Work on a shared replica counts for the command that asked for it,
// so that the bills of all commands add up to what the account has lost.
func (l *jobList) bill(ctx context.Context, cl *client.Client, pool *replica.Pool) (b sessionBill) {
	if cl.IsTeam() {
		return b
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), settlementWait)
	defer cancel()
	l.mu.Lock()
	refs := l.refs
	l.mu.Unlock()
	var spent record.Amount
	for _, ref := range refs {
		job, settled := finalState(ctx, cl, ref)
		spent += job.Spent
		b.unchecked = b.unchecked || job.Spent > 0 && job.Terms.Check == record.Unchecked
		b.partial = b.partial || !settled
	}
	lent, borrowed := pool.Loans()
	b.credits = max(float64(spent)/float64(record.Credit)-lent.Credits(), 0) + borrowed.Credits()
	return b
}

// finalState waits for a job to end. If it cannot, it returns the job's state so far.
func finalState(ctx context.Context, cl *client.Client, ref record.Ref) (last wire.JobInfo, settled bool) {
	for {
		settled = true // A job that no gateway lists was never admitted.
		for job, err := range cl.Jobs(ctx, wire.JobsRequest{Prefix: ref.String(), Limit: 1}) {
			if err != nil {
				return last, false
			}
			last, settled = job, job.Ended != 0
		}
		if settled || !delay.Sleep(ctx, 200*time.Millisecond) {
			return last, settled
		}
	}
}
