package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// Size limits for Apply.
const (
	// MaxEntry is the maximum size of a signed entry in bytes.
	MaxEntry = 16 << 10
	// MaxBatch is the maximum total size in bytes of the entries in one call to Apply.
	MaxBatch = 16 << 20
)

// pipelineChunk is the number of entries whose signatures are verified together. Apply evaluates the rules for one
// chunk while later chunks are being verified.
const pipelineChunk = 64

// An Outcome is the result of appending one entry of a batch.
type Outcome struct {
	Index uint64
	Time  record.Millis // ledger time
	Known bool          // the entry was a duplicate; Index and Time are the original's
	Err   error         // why this entry was rejected; the rest of the batch is unaffected
}

// Apply appends a batch in one durable write. Every entry that it reports without an error is on disk. It is
// deterministic: the same batches at the same times produce identical ledgers. If Apply itself returns an error, the
// batch may or may not have been written, and the caller should retry it.
func (l *Ledger) Apply(batch []record.Raw) ([]Outcome, error) {
	if l.key == nil {
		return nil, ErrReadOnly
	}
	size := 0
	for _, raw := range batch {
		size += len(raw)
	}
	if size > MaxBatch {
		return nil, fmt.Errorf("append: batch is %d bytes, limit is %d", size, MaxBatch)
	}
	o := startVerifier(batch, pipelineChunk, false)
	defer o.workers.Wait()
	return l.append(o.entries(), stamp{})
}

func (l *Ledger) append(batch iter.Seq[verifiedEntry], at stamp) ([]Outcome, error) {
	outs, err := l.apply(batch, at)
	if err != nil {
		return nil, fmt.Errorf("append: %w", err)
	}
	l.metrics.observe(outs)
	return outs, nil
}

// Order implements Orderer for a mesh with a single keeper, where no consensus is needed.
func (l *Ledger) Order(_ context.Context, batch []record.Raw) ([]Outcome, error) {
	return l.Apply(batch)
}

// apply takes the write lock, computes the batch's writes in memory (the plan) and commits them.
func (l *Ledger) apply(batch iter.Seq[verifiedEntry], at stamp) ([]Outcome, error) {
	if err := l.guard.writable(); err != nil {
		return nil, err
	}
	full := l.guard.whenFull()
	select {
	case l.writeLock <- struct{}{}:
	case <-l.guard.stuck:
		return nil, l.guard.usable()
	case <-full:
		return nil, l.guard.writable()
	case <-l.guard.closing:
		return nil, ErrClosed
	}
	// Take the write lock before acquiring a reference to the store. The lock's holder may be waiting for all
	// references to be released, so the opposite order could deadlock.
	release, err := l.acquire()
	if err != nil {
		<-l.writeLock
		return nil, err
	}
	unlock := func() { <-l.writeLock; release() }
	if err := l.completeStamp(&at); err != nil {
		unlock()
		return nil, err
	}
	p, outs, err := l.plan(batch, at)
	if err != nil || len(p.raws) == 0 {
		if err == nil {
			l.skipBatch(at)
		}
		unlock()
		return outs, l.guard.checkRead(err)
	}
	err = l.guard.run(full, func() error {
		defer unlock()
		return l.commit(p)
	})
	return outs, err
}

// add validates one entry and adds it to the plan. A rejection is reported in the Outcome; the error is for storage
// failures.
func (p *plan) add(o verifiedEntry) (Outcome, error) {
	if o.err != nil {
		return Outcome{Err: o.err}, nil
	}
	by, e := o.entry.By(), o.entry.Value
	existing, err := p.idem(by, e.Idem)
	if err != nil {
		return Outcome{}, err
	}
	if existing != nil {
		return existing.duplicateOutcome(e)
	}
	next, err := p.nextSeq(by, e.Stream)
	if err != nil {
		return Outcome{}, err
	}
	if e.Seq != next {
		return Outcome{Err: &SequenceError{Have: e.Seq, Want: next}}, nil
	}
	eff, err := account.Apply(p, by, p.now, e)
	switch {
	case p.failed != nil:
		return Outcome{}, p.failed
	case errors.Is(err, ErrCorrupt):
		return Outcome{}, err
	case err != nil:
		return Outcome{Err: err}, nil
	}
	return p.accept(o, eff)
}

// duplicateOutcome handles a new entry that reuses the idempotency key of the existing entry k. If the two bodies
// match, the outcome contains the existing entry's index. If they differ, the outcome contains ErrConflict.
func (k *existingEntry) duplicateOutcome(e record.Entry) (Outcome, error) {
	same, err := sameBody(k.entry, e)
	if err == nil && !same {
		return Outcome{Err: fmt.Errorf("%w: entry %d", ErrConflict, k.index)}, nil
	}
	return Outcome{Index: k.index, Time: k.time, Known: true}, err
}

// accept assigns the next index to a valid entry and writes its leaf and derived keys to the plan.
func (p *plan) accept(o verifiedEntry, eff account.Effects) (Outcome, error) {
	leaf, err := record.Encode(record.Leaf{Time: p.now, Entry: o.entry.Raw()})
	if err != nil {
		return Outcome{}, err
	}
	at := positionedEntry{index: p.head.Size, time: p.now, prior: p.prior, entry: &o.entry, leaf: leaf}
	if err := derive(p, at, eff); err != nil {
		return Outcome{}, err
	}
	deriveTree(p, at, &p.compactRange)
	p.head.Size, p.now, p.prior = p.head.Size+1, at.timeAfter(), at.timeAfter()
	p.raws = append(p.raws, o.entry.Raw())
	return Outcome{Index: at.index, Time: at.time}, nil
}

// commit makes a plan durable and then publishes its tree head. It writes the head file while Pebble syncs its WAL;
// see headFile.
func (l *Ledger) commit(p *plan) error {
	start := time.Now()
	before := l.UnsignedHead()
	if err := l.db.ApplyNoSyncWait(p.batch, pebble.Sync); err != nil {
		return l.guard.fail(writeError(err))
	}
	err := l.headFile.write(savedHead{
		Mesh: l.mesh.Ref(), Before: before.Size, Prior: before.Root,
		Size: p.head.Size, Root: p.head.Root, Time: p.stamped, Batch: p.raws, Mark: p.raftIndex,
	})
	if err := cmp.Or(p.batch.SyncWait(), err); err != nil {
		return l.guard.fail(writeError(err))
	}
	l.recent.keep(p.states)
	l.compactRange = p.compactRange
	l.publish(p.head, stamp{p.now, p.raftIndex})
	l.metrics.commit.Observe(time.Since(start).Seconds())
	return p.batch.Close()
}

// writeError wraps a write error with advice to restart the process. A restart is needed because, after a failed
// write, the ledger cannot know how much data reached the disk.
func writeError(err error) error {
	if isDiskFull(err) {
		return fmt.Errorf("%w: free some space and start again: %w", ErrFull, err)
	}
	return fmt.Errorf("write the log: %w: restart the node, and check the disk if the error persists", err)
}

func (l *Ledger) publish(head tree.Head, at stamp) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.head, l.time, l.raftIndex = head, at.time, at.raftIndex
	if !l.closed {
		close(l.grown)
		l.grown = make(chan struct{})
	}
}
