package fleet

import (
	"context"
	"iter"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// A Demand describes the tasks of one job that need a provider.
type Demand struct {
	Job     record.Signed[record.Job]
	Body    record.Body
	Tasks   []market.Task
	Held    []record.NodeID // what Place last returned for the job
	Refused []record.NodeID // what Solicit has returned for the job
}

// Place queues a job's tasks. It returns the matching nodes that the tenant owns or has reserved, and the rounds that
// offer tasks to those nodes. The other tasks come from Rounds.
func (f *Service) Place(d Demand) (held []record.NodeID, rounds []*Round) {
	defer f.Wake()
	now, tenant := f.env.Now(), d.Job.By()
	h := market.Holding{Overflow: d.Body.Overflow, Reserved: f.reservations.HeldBy(tenant, now)}
	// A retried task avoids a node whose reservation is about to end, because it may have just been preempted from that
	// node for this very reason.
	if len(d.Tasks) > 0 && d.Tasks[0].Attempt > 1 {
		h.Reserved = slices.DeleteFunc(h.Reserved, func(id record.NodeID) bool {
			return f.reservations.HeldUntil(id, now)-now <= closingNotice
		})
	}
	refused := func(id record.NodeID) bool { return slices.Contains(d.Refused, id) }
	var c market.Claim
	f.withBook(func(b *market.Book) {
		h.Owned = slices.DeleteFunc(b.Owned(f.owners.Account(tenant)), refused)
		if len(h.Owned)+len(h.Reserved)+len(d.Held) == 0 && h.Overflow >= 0 {
			b.Enqueue(now, d.Tasks...)
		} else {
			c = b.Claim(now, h, d.Tasks...)
		}
	})
	f.reservations.MarkDemand(tenant, c.Fit, now)
	for _, s := range c.Steps {
		rounds = append(rounds, &Round{Step: s, Kind: HeldRound})
	}
	return c.Fit, rounds
}

// Assemble returns one round for all tasks of a pool, or none while too few nodes are free.
func (f *Service) Assemble(d Demand) []*Round {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s, ready := f.book.Assemble(f.env.Now(), d.Tasks, d.Refused); ready {
		return []*Round{{Step: s, Kind: PoolRound}}
	}
	return nil
}

// Drop removes a job's tasks from the queue.
func (f *Service) Drop(job record.Ref) { f.withBook(func(b *market.Book) { b.Drop(job) }) }

// Release frees the slot that an award holds for a task.
func (f *Service) Release(t market.Task) {
	f.withBook(func(b *market.Book) { b.Release(t) })
	f.Wake()
}

// SetPaused frees the slot of an open lease whose task is not running, or occupies it again.
func (f *Service) SetPaused(lease record.Ref, paused bool) {
	f.withBook(func(b *market.Book) { b.SetPaused(lease, paused) })
}

// Wake makes Rounds look at the queue again.
func (f *Service) Wake() {
	select {
	case f.changed <- struct{}{}:
	default:
	}
}

// Rounds yields a round whenever queued tasks can be auctioned or must be given up, until ctx is cancelled.
func (f *Service) Rounds(ctx context.Context) iter.Seq[*Round] {
	return func(yield func(*Round) bool) {
		for {
			select {
			case <-ctx.Done():
				return
			case <-f.changed:
			}
			var steps []market.Step
			f.withBook(func(b *market.Book) { steps = b.Next(f.env.Now()) })
			for _, s := range steps {
				if !yield(&Round{Step: s}) {
					return
				}
			}
		}
	}
}
