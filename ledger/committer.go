package ledger

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"idlemesh/ledger/record"
)

// An Orderer puts batches of entries into the total order that all keepers apply. *Ledger implements it for a single
// keeper.
type Orderer interface {
	Order(ctx context.Context, batch []record.Raw) ([]Outcome, error)
}

// ErrUnordered is returned by an Orderer that cannot order a batch now, or does not know whether it did. Retry the
// batch with the same idempotency keys.
var ErrUnordered = errors.New("the ledger cannot accept entries right now")

// A Committer implements group commit: it merges concurrent appends into batches, so that many entries share one
// fsync, and passes them to its Orderer. The first caller to take the commit lock commits the queued appends in FIFO
// order, so there is no background goroutine and no caller starves. It is safe for concurrent use.
type Committer struct {
	to         Orderer
	max        int
	commitLock chan struct{} // semaphore of size one, held while committing

	mu    sync.Mutex
	queue []*pendingAppend
}

type pendingAppend struct {
	batch []record.Raw
	done  chan appendResult
}

type appendResult struct {
	outs []Outcome
	err  error
}

// NewCommitter returns a Committer that orders up to max entries per batch; zero means 512. A single append with more
// entries is not split.
func NewCommitter(to Orderer, max int) *Committer {
	return &Committer{to: to, max: cmp.Or(max, 512), commitLock: make(chan struct{}, 1)}
}

// Append returns once the entries are durable, in the order given. After an error their outcome is unknown, so retry
// with the same idempotency keys. If ctx is cancelled while the append is still queued, the append is dropped.
func (c *Committer) Append(ctx context.Context, batch []record.Raw) ([]Outcome, error) {
	w := &pendingAppend{batch, make(chan appendResult, 1)}
	c.mu.Lock()
	c.queue = append(c.queue, w)
	c.mu.Unlock()
	for {
		select {
		// Check for a result first, so that a caller whose append has finished does not go on to commit other
		// callers' appends.
		case r := <-w.done:
			return r.outs, r.err
		default:
		}
		select {
		case c.commitLock <- struct{}{}:
			c.commit(context.WithoutCancel(ctx))
			<-c.commitLock
		case r := <-w.done:
			return r.outs, r.err
		case <-ctx.Done():
			c.dequeue(w)
			return nil, context.Cause(ctx)
		}
	}
}

// dequeue removes w from the queue if it is still there.
func (c *Committer) dequeue(w *pendingAppend) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, x := range c.queue {
		if x == w {
			c.queue = append(c.queue[:i:i], c.queue[i+1:]...)
			return
		}
	}
}

// commit orders the queued appends as one batch and delivers their results.
func (c *Committer) commit(ctx context.Context) {
	group, batch := c.nextGroup()
	if len(group) == 0 {
		return
	}
	outs, err := c.to.Order(ctx, batch)
	for _, w := range group {
		r := appendResult{err: err}
		if err == nil {
			r.outs, outs = outs[:len(w.batch):len(w.batch)], outs[len(w.batch):]
		}
		w.done <- r
	}
}

func (c *Committer) nextGroup() (group []*pendingAppend, batch []record.Raw) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.queue) > 0 && (len(group) == 0 || len(batch)+len(c.queue[0].batch) <= c.max) {
		group, batch = append(group, c.queue[0]), append(batch, c.queue[0].batch...)
		c.queue = c.queue[1:]
	}
	return group, batch
}
