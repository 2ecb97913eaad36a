package ledger

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A Checked is a batch whose signatures have been verified. The replication layer verifies a batch before ordering it
// and passes the result to ApplyAt, which does not verify it again.
type Checked struct{ entries []verifiedEntry }

// Check decodes and verifies a batch.
func Check(batch []record.Raw) Checked { return Checked{verifyBatch(batch, false)} }

// Err returns the decoding or signature error of entry i, or nil.
func (c Checked) Err(i int) error { return c.entries[i].err }

// Good returns the batch without the entries for which Err is not nil.
func (c Checked) Good() Checked {
	var good Checked
	for _, o := range c.entries {
		if o.err == nil {
			good.entries = append(good.entries, o)
		}
	}
	return good
}

// A Position locates a batch in the replicated log that the keepers share.
type Position struct {
	Mark uint64        // raft index; non-zero and increasing
	Time record.Millis // timestamp assigned by the leader
}

// ErrAlreadyApplied is returned by ApplyAt for a raft index that the ledger has already applied.
var ErrAlreadyApplied = errors.New("batch was already applied")

// ApplyAt appends a batch that the keepers have ordered. It is like Apply, but it uses the leader's timestamp and
// applies each raft index at most once. The same batches at the same positions produce identical ledgers.
func (l *Ledger) ApplyAt(c Checked, at Position) ([]Outcome, error) {
	if l.key == nil {
		return nil, ErrReadOnly
	}
	return l.append(slices.Values(c.entries), stamp{at.Time, at.Mark})
}

// RaftIndex returns the raft index of the last batch, or zero if ApplyAt was never used. The index of a batch whose
// entries were all rejected is not persisted and may be lost on restart.
func (l *Ledger) RaftIndex() uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.raftIndex
}

// FirstRaftIndex is the raft index that BeginReplication gives to a ledger's existing entries.
const FirstRaftIndex = 1

// BeginReplication durably sets the raft index of a ledger that has none to FirstRaftIndex. Keepers compare raft
// indexes to see that a copy is ahead of their own ledger. No append may be in progress.
func (l *Ledger) BeginReplication() error {
	if l.key == nil {
		return ErrReadOnly
	}
	release, err := l.acquire()
	if err != nil {
		return err
	}
	if l.RaftIndex() > 0 {
		release()
		return nil
	}
	err = l.guard.run(l.guard.whenFull(), func() error {
		defer release()
		return l.db.Set([]byte(metaMark), u64(FirstRaftIndex), pebble.Sync)
	})
	if err != nil {
		return fmt.Errorf("begin replication: %w", err)
	}
	l.skipBatch(stamp{raftIndex: FirstRaftIndex})
	return nil
}

// Grown returns a channel that is closed when the log grows or the ledger is closed.
func (l *Ledger) Grown() <-chan struct{} {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.grown
}

// Await blocks until the log has at least size entries.
func (l *Ledger) Await(ctx context.Context, size uint64) error {
	for {
		l.mu.RLock()
		grown, closed, have := l.grown, l.closed, l.head.Size
		l.mu.RUnlock()
		switch {
		case have >= size:
			return nil
		case closed:
			return ErrClosed
		}
		select {
		case <-grown:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// HeadAt returns a signed tree head over the log's first entries, up to the given size. Those entries are durable, so
// this keeper will never sign a different root for the same size.
func (l *Ledger) HeadAt(size uint64) (h tree.Head, err error) {
	if l.key == nil {
		return h, ErrReadOnly
	}
	release, err := l.acquire()
	if err != nil {
		return h, err
	}
	defer release()
	switch head := l.Head(); {
	case size == head.Size:
		return head, nil
	case size > head.Size:
		return h, fmt.Errorf("%w: requested a tree head of size %d, but the log has %d entries",
			ErrNotFound, size, head.Size)
	}
	root, err := tlog.TreeHash(int64(size), l.view())
	if err != nil {
		return h, l.guard.checkRead(err)
	}
	return tree.Sign(l.key, l.mesh.Ref(), size, record.Ref(root))
}

// A stamp holds a batch's ledger time and its raft index, which is zero for a single keeper.
type stamp struct {
	time      record.Millis
	raftIndex uint64
}

// completeStamp fills in the time of an unreplicated batch, rejects a raft index that was already applied, and keeps
// ledger time from decreasing. The caller holds the write lock.
func (l *Ledger) completeStamp(at *stamp) error {
	mark, now := l.RaftIndex(), l.Time()
	switch {
	case at.raftIndex == 0:
		at.raftIndex, at.time = mark, record.At(l.cfg.Now())
	case at.raftIndex <= mark:
		return fmt.Errorf("%w: got raft index %d, but the ledger is at index %d", ErrAlreadyApplied, at.raftIndex, mark)
	}
	at.time = max(at.time, now)
	return nil
}

// skipBatch advances the in-memory raft index past a batch that changed nothing.
func (l *Ledger) skipBatch(at stamp) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.raftIndex = at.raftIndex
}
