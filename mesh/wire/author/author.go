// Package author appends one party's entries to the ledger. It numbers the entries of each stream without gaps, sends
// them in order, and makes sure that each is stored exactly once even if replies are lost. An Author is safe for
// concurrent use.
//
// The ledger rejects entries that arrive out of order, so appends use group commit: the first caller to take the
// write lock numbers, signs and sends all queued entries. Entries always go through wire.Append, whether the keeper
// (ledger replica) is in this process or remote.
package author

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"errors"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// An Author signs and appends entries with one key. It is safe for concurrent use.
type Author struct {
	key       crypto.Signer
	keepers   *wire.Keepers
	writeLock chan struct{} // channel used as a mutex; the holder sends the batch

	// next holds the expected next sequence number of each stream. It is guarded by writeLock. If a number is wrong,
	// the keeper replies with the right one.
	next map[record.Ref]uint64

	mu    sync.Mutex
	queue []*pendingEntry
}

type pendingEntry struct {
	entry record.Entry
	tries int
	done  chan outcome
}

type outcome struct {
	at  Position
	err error
}

// A Position describes where an entry is stored in the log.
type Position struct {
	Index uint64
	Time  record.Millis // ledger time
	Known bool          // the entry was already in the log
	Size  uint64        // log size when the keeper replied
	Root  record.Ref    // Merkle root at that size
}

const (
	appendTimeout = 10 * time.Second // time limit for one append request

	maxBatch   = 256  // entries per request
	maxTries   = 8    // sequence number corrections per entry
	maxStreams = 4096 // streams whose next sequence number is cached
)

func idOf(key crypto.Signer) record.NodeID {
	pub, ok := key.Public().(ed25519.PublicKey)
	if !ok {
		return record.NodeID{} // record.Sign reports the wrong key type later
	}
	return record.IDOf(pub)
}

// New returns an Author that signs with key and appends through the keepers of m.
func New(key crypto.Signer, o wire.Opener, m record.Mesh) *Author {
	return &Author{
		key: key, keepers: wire.KeepersOf(m, o, idOf(key)), writeLock: make(chan struct{}, 1),
		next: map[record.Ref]uint64{},
	}
}

// Append appends e and returns its position once it is durable. It fills in e.V and e.Seq. e.Idem is the idempotency
// key, so repeating an Append does not add a second entry.
//
// A rejection is a *wire.Error. After wire.Unavailable or cancellation of ctx, the entry may or may not have been
// stored, and the caller should append it again.
func (a *Author) Append(ctx context.Context, e record.Entry) (Position, error) {
	at, err := a.AppendAll(ctx, e)
	if err != nil {
		return Position{}, err
	}
	return at[0], nil
}

// AppendAll appends a sequence of dependent entries in one commit. If an entry is rejected, it returns the positions
// of the entries before it.
func (a *Author) AppendAll(ctx context.Context, list ...record.Entry) (at []Position, err error) {
	drafts := make([]*pendingEntry, len(list))
	for i, e := range list {
		e.V = 1
		drafts[i] = &pendingEntry{entry: e, done: make(chan outcome, 1)}
	}
	a.mu.Lock()
	a.queue = append(a.queue, drafts...)
	a.mu.Unlock()
	for _, d := range drafts {
		o := a.await(ctx, d)
		if o.err != nil {
			return at, o.err
		}
		at = append(at, o.at)
	}
	return at, nil
}

// The await method waits for the result of pending entry d. Whenever it gets the write lock, it sends the queued
// entries of all callers.
func (a *Author) await(ctx context.Context, d *pendingEntry) outcome {
	for {
		select {
		case a.writeLock <- struct{}{}:
			a.write(context.WithoutCancel(ctx))
			<-a.writeLock
		case o := <-d.done:
			return o
		case <-ctx.Done():
			return outcome{err: context.Cause(ctx)}
		}
	}
}

// write sends one batch of queued entries and resends those that the keeper rejected for their sequence number.
func (a *Author) write(ctx context.Context) {
	a.mu.Lock()
	drafts := a.queue[:min(len(a.queue), maxBatch)]
	a.queue = a.queue[len(drafts):]
	a.mu.Unlock()
	for len(drafts) > 0 {
		rep, err := a.send(ctx, drafts)
		if err != nil {
			for _, d := range drafts {
				d.done <- outcome{err: err}
			}
			return
		}
		drafts = a.deliver(drafts, rep)
	}
}

func (a *Author) send(ctx context.Context, drafts []*pendingEntry) (rep wire.Appended, err error) {
	if len(a.next) > maxStreams {
		clear(a.next)
	}
	ahead := map[record.Ref]uint64{}
	req := wire.AppendRequest{Entries: make([]record.Raw, len(drafts))}
	for _, d := range drafts {
		d.entry.Seq = a.next[d.entry.Stream] + ahead[d.entry.Stream]
		ahead[d.entry.Stream]++
	}
	if err := a.sign(drafts, req.Entries); err != nil {
		return rep, err
	}
	rep, err = a.call(ctx, req)
	if err == nil && len(rep.Results) != len(drafts) {
		err = errors.New("append: the keeper returned the wrong number of results")
	}
	return rep, err
}

// call sends the request with a timeout, so that a dead keeper does not block the queue. If two keepers receive the
// same entry, its idempotency key prevents a duplicate.
func (a *Author) call(ctx context.Context, req wire.AppendRequest) (wire.Appended, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, appendTimeout,
		wire.Refuse(wire.Unavailable, "append: the keepers do not answer"))
	defer cancel()
	return wire.Ask(ctx, a.keepers, wire.Append, req)
}

// The sign method signs the entries and stores the results in the given slice. It signs in parallel, because signing
// accounts for half the cost of an append.
func (a *Author) sign(drafts []*pendingEntry, raws []record.Raw) error {
	var wg sync.WaitGroup
	errs := make([]error, len(drafts))
	for i, d := range drafts {
		one := func() {
			s, err := record.Sign(a.key, d.entry)
			raws[i], errs[i] = s.Raw(), err
		}
		if i == len(drafts)-1 {
			one()
		} else {
			wg.Go(one)
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}

// deliver reports each entry's outcome to its caller and returns the entries that must be renumbered and resent.
func (a *Author) deliver(drafts []*pendingEntry, rep wire.Appended) (again []*pendingEntry) {
	seen := map[record.Ref]bool{}
	for i, d := range drafts {
		r, stream := rep.Results[i], d.entry.Stream
		// Only the first entry of each stream uses up a retry. If its sequence number is wrong, the later entries
		// fail too, through no fault of their own.
		if !seen[stream] {
			d.tries++
			seen[stream] = true
		}
		switch {
		case r.Err != nil && r.Want != nil && d.tries < maxTries:
			a.next[stream] = *r.Want
			again = append(again, d)
		case r.Err != nil && r.Want == nil && len(again) > 0:
			// This rejection is not final, because the entry may depend on an earlier one that has yet to be resent.
			again = append(again, d)
		case r.Err != nil:
			d.done <- outcome{err: r.Err}
		default:
			if !r.Known {
				a.next[stream] = d.entry.Seq + 1
			}
			d.done <- outcome{
				at: Position{
					Index: r.Index, Time: r.Time, Known: r.Known, Size: rep.Size, Root: rep.Root,
				},
			}
		}
	}
	return again
}
