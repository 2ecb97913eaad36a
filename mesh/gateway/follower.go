package gateway

import (
	"context"
	"crypto/sha256"
	"errors"
	"iter"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/author"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// An entry is a ledger entry together with its position and author.
type entry struct {
	record.Entry
	index uint64
	time  record.Millis // ledger time
	by    record.NodeID
	// The own field is true if this process wrote the entry and applied it without reading it back from the ledger.
	own bool
}

// A follower tails the ledger. It passes each entry to a callback exactly once, in order and one at a time. Entries
// written through the follower are passed on directly, without being read back from the ledger.
type follower struct {
	self    record.NodeID
	keepers *wire.Keepers
	author  *author.Author
	apply   func(entry)

	mu         sync.Mutex
	last       entry            // the entry before next
	next       uint64           // index of the next entry to apply
	outOfOrder map[uint64]entry // entries received out of order, waiting for their predecessors
	advanced   chan struct{}    // closed and replaced each time an entry is applied
	syncedAt   time.Time        // when the last successful sync ended
}

const (
	// gapTimeout applies when a newly written entry cannot be applied because earlier entries have not arrived yet.
	// The writer waits this long for them and then fetches them itself.
	gapTimeout = 5 * time.Millisecond
	// maxEcho keeps a busy gateway from reading back its own writes. After reading this many of its own entries in a
	// row, the follower stops tailing the ledger for a second. Entries by other authors are still noticed during the
	// pause, because they leave gaps between the indexes of the gateway's writes.
	maxEcho = 8
)

func newFollower(c Config, apply func(entry)) *follower {
	return &follower{self: c.Key.ID(), keepers: wire.KeepersOf(c.Mesh, c.Open, c.Key.ID()),
		author: c.Author, apply: apply,
		outOfOrder: map[uint64]entry{}, advanced: make(chan struct{})}
}

func (f *follower) position() (next uint64, advanced <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.next, f.advanced
}

// paused calls do while no entry is being applied, with the number of entries so far and the last of them.
func (f *follower) paused(do func(next uint64, last entry)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do(f.next, f.last)
}

// skipTo applies only the given entries of the log's first next entries. It must be called before any other is applied.
func (f *follower) skipTo(next uint64, replay []entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range replay {
		f.apply(e)
	}
	f.next = next
}

func (f *follower) receive(e entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if e.index > f.next {
		f.outOfOrder[e.index] = e
	}
	if e.index != f.next {
		return
	}
	for more := true; more; e, more = f.outOfOrder[f.next] {
		delete(f.outOfOrder, f.next)
		f.apply(e)
		f.last, f.next = e, f.next+1
	}
	close(f.advanced)
	f.advanced = make(chan struct{})
}

// follow applies new entries as they arrive, until ctx is cancelled.
func (f *follower) follow(ctx context.Context) {
	for on := true; on; on = delay.Sleep(ctx, time.Second) {
		from, _ := f.position()
		echo := 0
		for e, err := range f.query(ctx, wire.QueryRequest{From: from, Follow: true}) {
			if echo++; e.by != f.self {
				echo = 0
			}
			if err != nil || echo > maxEcho {
				break
			}
			f.receive(e)
		}
	}
}

// sync applies every entry that the keepers have acknowledged so far, whichever author wrote it.
func (f *follower) sync(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(providerTimeout, func() {
		cancel(wire.Refuse(wire.Unavailable, "the keepers do not answer"))
	})
	defer silent.Stop()
	from, _ := f.position()
	for e, err := range f.query(ctx, wire.QueryRequest{From: from}) {
		if err != nil {
			return err
		}
		f.receive(e)
		silent.Reset(providerTimeout)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncedAt = time.Now()
	return nil
}

// sinceSync returns how long ago the follower last had every acknowledged entry.
func (f *follower) sinceSync() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.syncedAt)
}

// await returns once the entry at index has been applied.
func (f *follower) await(ctx context.Context, index uint64) error {
	for wait := gapTimeout; ; {
		next, advanced := f.position()
		if next > index {
			return nil
		}
		select {
		case <-advanced:
		case <-time.After(wait):
			if err := f.sync(ctx); wire.Is(err, wire.Unverified) {
				return err
			}
			wait = min(4*wait, time.Second)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// append writes entries in one commit, waits until they are applied, and returns the position of the last one.
func (f *follower) append(ctx context.Context, list ...record.Entry) (last author.Position, _ error) {
	places, err := f.author.AppendAll(ctx, list...)
	for i, at := range places {
		if last = at; !at.Known {
			f.receive(entry{list[i], at.Index, at.Time, f.self, true})
		}
	}
	if err != nil {
		return last, err
	}
	return last, f.await(ctx, last.Index)
}

// The write method appends entries that must not be lost, such as payments. It retries while the keepers are
// unreachable or out of disk space. If the ledger rejects an entry, the gateway's state may be out of date, so the
// method catches up with the ledger before returning.
func (f *follower) write(ctx context.Context, list ...record.Entry) error {
	retryable := func(err error) bool {
		return isUnavailable(err) || wire.Is(err, wire.Internal) || wire.IsDiskFull(err)
	}
	err := retry(ctx, retryable, func() error {
		_, err := f.append(ctx, list...)
		return err
	})
	if err != nil && ctx.Err() == nil {
		return errors.Join(err, f.sync(ctx))
	}
	return err
}

// query yields ledger entries with verified signatures.
func (f *follower) query(ctx context.Context, q wire.QueryRequest) iter.Seq2[entry, error] {
	return func(yield func(entry, error) bool) {
		for e, err := range wire.OpenRows(q, wire.AskStream(ctx, f.keepers, wire.Query, q)) {
			if !yield(entry{Entry: e.Value, index: e.Index, time: e.Time, by: e.By()}, err) {
				return
			}
		}
	}
}

// The idem function derives an idempotency key from an entry kind and a job or lease ID. It is for entries that may
// be written only once per job or lease.
func idem(what string, ref record.Ref) record.Ref {
	return sha256.Sum256(append([]byte(what), ref[:]...))
}
