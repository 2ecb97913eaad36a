// Package follower tails the ledger for a gateway, and writes the gateway's entries.
package follower

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/work"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// An Entry is a ledger entry together with its position and author.
type Entry struct {
	record.Entry
	Index uint64
	Time  record.Millis // ledger time
	By    record.NodeID
	// Local is true if this process wrote the entry and applied it without reading it back from the ledger.
	Local bool
}

// A Follower tails the ledger. It passes each entry to a callback exactly once, in order and one at a time. Entries
// written through the follower are passed on directly, without being read back from the ledger. The callback runs under
// the follower's lock, so it must not call the follower. A Follower is safe for concurrent use.
type Follower struct {
	self    record.NodeID
	keepers *wire.Keepers
	author  *author.Author
	apply   func(Entry)

	mu         sync.Mutex
	last       Entry            // the entry before next
	next       uint64           // index of the next entry to apply
	outOfOrder map[uint64]Entry // entries received out of order, waiting for their predecessors
	advanced   chan struct{}    // closed and replaced each time an entry is applied
	syncedAt   time.Time        // when the last successful sync ended

	diverged chan struct{}
	diverge  func() // closes diverged once
}

// ErrDiverged means that the ledger lacks entries that the follower has applied, as it does after a restore from a
// backup.
var ErrDiverged = errors.New("the ledger has lost entries that this gateway has seen")

const (
	// gapTimeout applies when a newly written entry cannot be applied because earlier entries have not arrived yet.
	// The writer waits this long for them and then fetches them itself.
	gapTimeout = 5 * time.Millisecond
	// maxEcho keeps a busy gateway from reading back its own writes. After reading this many of its own entries in a
	// row, the follower stops tailing the ledger for a second. Entries by other authors are still noticed during the
	// pause, because they leave gaps between the indexes of the gateway's writes.
	maxEcho = 8
	// keeperTimeout is how long the keepers may be silent during Sync.
	keeperTimeout = 10 * time.Second
)

// New returns a follower that writes as self and passes each entry to apply.
func New(self record.NodeID, keepers *wire.Keepers, author *author.Author, apply func(Entry)) *Follower {
	diverged := make(chan struct{})
	return &Follower{self: self, keepers: keepers, author: author, apply: apply,
		outOfOrder: map[uint64]Entry{}, advanced: make(chan struct{}),
		diverged: diverged, diverge: sync.OnceFunc(func() { close(diverged) })}
}

// Diverged returns a channel that is closed when the follower has met ErrDiverged. Its state is then useless.
func (f *Follower) Diverged() <-chan struct{} { return f.diverged }

// Fingerprint identifies an entry and its place in the log.
func (e Entry) Fingerprint() [32]byte {
	return Idem(fmt.Sprint(e.Index, " ", e.Time, " ", e.By), e.Idem)
}

// Next returns the index of the next entry to apply.
func (f *Follower) Next() uint64 {
	next, _ := f.position()
	return next
}

func (f *Follower) position() (next uint64, advanced <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.next, f.advanced
}

// Paused calls do while no entry is being applied, with the number of entries so far and the last of them.
func (f *Follower) Paused(do func(next uint64, last Entry)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do(f.next, f.last)
}

// SkipTo applies only the given entries of the log up to the entry last. It must be called before any other is applied.
func (f *Follower) SkipTo(last Entry, replay []Entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range replay {
		f.apply(e)
	}
	f.last, f.next = last, last.Index+1
}

func (f *Follower) receive(e Entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if e.Index > f.next {
		f.outOfOrder[e.Index] = e
	}
	if e.Index != f.next {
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

// Follow applies new entries as they arrive, until ctx is cancelled.
func (f *Follower) Follow(ctx context.Context) {
	for on, echo := true, 0; on; on = delay.Sleep(ctx, time.Second) {
		// The keepers may have been restored while the stream was broken, which only Sync notices.
		if echo <= maxEcho && f.Sync(ctx) != nil {
			continue
		}
		from, _ := f.position()
		echo = 0
		for e, err := range f.Query(ctx, wire.QueryRequest{From: from, Follow: true}) {
			echo++
			if e.By != f.self {
				echo = 0
			}
			if err != nil || echo > maxEcho {
				break
			}
			f.receive(e)
		}
	}
}

// Sync applies every entry that the keepers have acknowledged so far, whichever author wrote it.
func (f *Follower) Sync(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(keeperTimeout, func() {
		cancel(wire.Refuse(wire.Unavailable, "the keepers do not answer"))
	})
	defer silent.Stop()
	var last Entry
	confirmed := false // The read starts at the last applied entry, to confirm that the log still has it.
	f.Paused(func(next uint64, e Entry) { last, confirmed = e, next == 0 })
	for e, err := range f.Query(ctx, wire.QueryRequest{From: last.Index}) {
		if err != nil {
			return err
		}
		if confirmed = confirmed || e.Fingerprint() == last.Fingerprint(); !confirmed {
			break
		}
		f.receive(e)
		silent.Reset(keeperTimeout)
	}
	if !confirmed {
		f.diverge()
		return ErrDiverged
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncedAt = time.Now()
	return nil
}

// SinceSync returns how long ago the follower last had every acknowledged entry.
func (f *Follower) SinceSync() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.syncedAt)
}

// await returns once the entry at index has been applied.
func (f *Follower) await(ctx context.Context, index uint64) error {
	for wait := gapTimeout; ; {
		next, advanced := f.position()
		if next > index {
			return nil
		}
		select {
		case <-advanced:
		case <-time.After(wait):
			if err := f.Sync(ctx); wire.Is(err, wire.Unverified) {
				return err
			}
			wait = min(4*wait, time.Second)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Append writes entries in one commit, waits until they are applied, and returns the position of the last one.
func (f *Follower) Append(ctx context.Context, list ...record.Entry) (last author.Position, _ error) {
	before := f.Next()
	places, err := f.author.AppendAll(ctx, list...)
	for i, at := range places {
		if !at.Known && at.Index < before {
			f.diverge()
			return at, wire.Refuse(wire.Unavailable, ErrDiverged.Error())
		}
		last = at
		if !at.Known {
			f.receive(Entry{list[i], at.Index, at.Time, f.self, true})
		}
	}
	if err != nil {
		return last, err
	}
	return last, f.await(ctx, last.Index)
}

// IsTransient reports whether an error is a failure of the keepers, and not their answer to the request.
func IsTransient(err error) bool {
	return wire.Is(err, wire.Unavailable) || wire.Is(err, wire.Internal) || wire.IsDiskFull(err)
}

// Write appends entries that must not be lost, such as payments. It retries while the keepers are
// unreachable or out of disk space. If the ledger rejects an entry, the gateway's state may be out of date, so Write
// catches up with the ledger before returning.
func (f *Follower) Write(ctx context.Context, list ...record.Entry) error {
	err := work.Retry(ctx, IsTransient, func() error {
		_, err := f.Append(ctx, list...)
		return err
	})
	if err != nil && ctx.Err() == nil {
		return errors.Join(err, f.Sync(ctx))
	}
	return err
}

// Query yields ledger entries with verified signatures.
func (f *Follower) Query(ctx context.Context, q wire.QueryRequest) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for e, err := range wire.OpenRows(q, wire.AskStream(ctx, f.keepers, wire.Query, q)) {
			if !yield(Entry{Entry: e.Value, Index: e.Index, Time: e.Time, By: e.By()}, err) {
				return
			}
		}
	}
}

// Idem derives an idempotency key from an entry kind and a job or lease ID. It is for entries that may
// be written only once per job or lease.
func Idem(what string, ref record.Ref) record.Ref {
	return sha256.Sum256(append([]byte(what), ref[:]...))
}
