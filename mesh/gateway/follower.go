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
	"idlemesh/mesh/wire"
)

// An entry is one that stands in the log.
type entry struct {
	record.Entry
	index uint64
	time  record.Millis // the ledger's
	by    record.NodeID
	own   bool // it comes from this process's write, not from reading
}

// A follower hands every entry of the log to apply: once, in order, one at a time. Those
// that it has written itself it need not read.
type follower struct {
	self    record.NodeID
	keepers *wire.Keepers
	author  *author.Author
	apply   func(entry)

	mu       sync.Mutex
	next     uint64           // index
	early    map[uint64]entry // that wait for those before them
	advanced chan struct{}    // closed and replaced when next grows
}

const (
	// gapTime is how long a writer waits for the entries before its own until it asks for them.
	gapTime = 5 * time.Millisecond
	// maxEcho is how many of its own entries in a row the follower reads before it rests for a
	// second: while it writes that much, gaps tell it of other authors.
	maxEcho = 8
)

func newFollower(c Config, apply func(entry)) *follower {
	return &follower{self: c.Key.ID(), keepers: wire.KeepersOf(c.Mesh, c.Open, c.Key.ID()), author: c.Author, apply: apply,
		early: map[uint64]entry{}, advanced: make(chan struct{})}
}

func (f *follower) position() (next uint64, advanced <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.next, f.advanced
}

func (f *follower) take(e entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if e.index > f.next {
		f.early[e.index] = e
	}
	if e.index != f.next {
		return
	}
	for more := true; more; e, more = f.early[f.next] {
		delete(f.early, f.next)
		f.apply(e)
		f.next++
	}
	close(f.advanced)
	f.advanced = make(chan struct{})
}

// follow applies entries as they come, until ctx ends.
func (f *follower) follow(ctx context.Context) {
	for on := true; on; on = sleep(ctx, time.Second) {
		from, _ := f.position()
		echo := 0
		for e, err := range f.query(ctx, wire.QueryRequest{From: from, Follow: true}) {
			if echo++; e.by != f.self {
				echo = 0
			}
			if err != nil || echo > maxEcho {
				break
			}
			f.take(e)
		}
	}
}

// sync applies all that keepers have acknowledged by now, to whomever.
func (f *follower) sync(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(providerTimeout, func() { cancel(wire.Refuse(wire.Unavailable, "the keepers do not answer")) })
	defer silent.Stop()
	from, _ := f.position()
	for e, err := range f.query(ctx, wire.QueryRequest{From: from}) {
		if err != nil {
			return err
		}
		f.take(e)
		silent.Reset(providerTimeout)
	}
	return nil
}

// await returns once the entry at index has been applied.
func (f *follower) await(ctx context.Context, index uint64) error {
	for wait := gapTime; ; {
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

// append writes entries in one commit, and returns the place of the last once it is applied.
func (f *follower) append(ctx context.Context, list ...record.Entry) (last author.Place, _ error) {
	places, err := f.author.AppendAll(ctx, list...)
	for i, at := range places {
		if last = at; !at.Known {
			f.take(entry{list[i], at.Index, at.Time, f.self, true})
		}
	}
	if err != nil {
		return last, err
	}
	return last, f.await(ctx, last.Index)
}

// write is append that does not give up while keepers cannot be reached or have no room, for
// what has been done must be paid. After a refusal it applies what may have been the reason.
func (f *follower) write(ctx context.Context, list ...record.Entry) error {
	passes := func(err error) bool {
		return isUnavailable(err) || wire.Is(err, wire.Internal) || wire.IsDiskFull(err)
	}
	err := retry(ctx, passes, func() error {
		_, err := f.append(ctx, list...)
		return err
	})
	if err != nil && ctx.Err() == nil {
		return errors.Join(err, f.sync(ctx))
	}
	return err
}

// query yields entries of the log, their signatures checked.
func (f *follower) query(ctx context.Context, q wire.QueryRequest) iter.Seq2[entry, error] {
	return func(yield func(entry, error) bool) {
		for e, err := range wire.OpenRows(q, wire.AskStream(ctx, f.keepers, wire.Query, q)) {
			if !yield(entry{Entry: e.Value, index: e.Index, time: e.Time, by: e.By()}, err) {
				return
			}
		}
	}
}

// idem is the key of an entry that a job or lease has one of.
func idem(what string, ref record.Ref) record.Ref {
	return sha256.Sum256(append([]byte(what), ref[:]...))
}
