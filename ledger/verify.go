package ledger

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A Report summarises what Verify has checked.
type Report struct {
	Entries uint64
	Keys    uint64 // stored keys that were recomputed and found equal
	Head    tree.Head
}

// chunk is the number of entries that an audit reads and batch-verifies at a time.
const chunk = 1024

// Verify audits the ledger. It checks every entry's signatures and sequence number, recomputes all balances, hashes
// and indexes, and compares the results byte for byte with the store. It works on a snapshot taken at the start. On a
// mismatch it returns ErrCorrupt, with the affected key in the message. The optional progress callback is called
// after each chunk of entries.
func (l *Ledger) Verify(ctx context.Context, progress func(done, total uint64)) (Report, error) {
	release, err := l.acquire()
	if err != nil {
		return Report{}, err
	}
	defer release()
	snap := l.db.NewSnapshot()
	defer snap.Close()
	rep, err := l.auditStore(ctx, snap, progress)
	if err != nil {
		return rep, fmt.Errorf("verify: %w", l.guard.checkRead(err))
	}
	if head := l.Head(); head.Size == rep.Head.Size {
		rep.Head = head // Prefer the signed form of the same head.
	}
	return rep, nil
}

// auditStore recomputes a store's indexes and state from its entries, and compares them with the stored ones. It
// compares multiset hashes of all keys and values, which takes one sequential pass instead of a lookup per key. If
// the hashes differ, a slower second pass looks up each key to find the first wrong one.
func (l *Ledger) auditStore(ctx context.Context, r pebble.Reader, progress func(done, total uint64)) (Report, error) {
	a := l.newAudit(r)
	a.sum = newMultisetHash()
	rep, err := a.run(ctx, progress)
	if err == nil || ctx.Err() != nil {
		return rep, err
	}
	exact := l.newAudit(r)
	if rep, named := exact.run(ctx, nil); named != nil {
		return rep, named
	}
	return rep, err
}

// An audit replays a store's entries and compares the derived keys with the stored ones.
type audit struct {
	stateCache   // all recomputed state
	r            pebble.Reader
	lists        map[string]*[]byte // posting lists of the current bucket
	compactRange tree.CompactRange
	sum          *multisetHash     // hash of all derived keys; if nil, each key is looked up instead
	write        func(k, v []byte) // if set, receives the derived keys, which are then not compared
	keys         uint64            // number of derived keys, excluding state
	size         uint64            // log size, set after the replay
	time         record.Millis     // ledger time of the previous entry
	mismatch     error             // the first mismatch found
}

func (l *Ledger) newAudit(r pebble.Reader) *audit {
	a := &audit{r: r, states: map[string]*state{}, lists: map[string]*[]byte{}}
	a.view = view{mesh: l.mesh.Value, archive: l.archive, get: func(k []byte) ([]byte, error) {
		if k[0] == 's' { // State must come from the replay, never from the store being audited.
			if h := a.states[string(k)]; h != nil {
				return h.stored, nil
			}
			return nil, nil
		}
		return getFrom(r, k)
	}}
	return a
}

func (a *audit) run(ctx context.Context, progress func(done, total uint64)) (Report, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stored := tally{archived: a.archive != nil}
	if a.sum != nil {
		stored.sum = a.sum.newEmpty()
	}
	counted := make(chan error, 1)
	go func() { counted <- a.count(ctx, &stored) }()
	rep, err := a.replay(ctx, progress)
	if err != nil {
		cancel()
	}
	counting := <-counted
	if err == nil {
		err = counting
	}
	if err == nil {
		rep.Keys, err = a.compare(stored)
	}
	return rep, err
}

// replay replays all entries and checks that they produce the stored tree head.
func (a *audit) replay(ctx context.Context, progress func(done, total uint64)) (Report, error) {
	head, last, err := readHead(a.view)
	if err != nil {
		return Report{}, err
	}
	rep := Report{Head: head}
	if err := a.replayAll(ctx, &rep, progress); err != nil {
		return rep, err
	}
	if err := cmp.Or(a.flushBucket(), a.mismatch); err != nil {
		return rep, fmt.Errorf("%w: in the last batch of entries: %w", ErrCorrupt, err)
	}
	if a.time != last {
		return rep, fmt.Errorf("%w: the head has time %d, but the last entry has time %d", ErrCorrupt, last, a.time)
	}
	a.size = rep.Entries
	if a.compactRange.Root() != head.Root {
		return rep, fmt.Errorf("%w: the entries do not match the tree head", ErrCorrupt)
	}
	return rep, nil
}

// replayAll replays the log chunk by chunk. Up to two chunks per core are read and verified ahead in the background.
func (a *audit) replayAll(ctx context.Context, rep *Report, progress func(done, total uint64)) error {
	size, from := rep.Head.Size, uint64(0)
	var next []chan verifiedChunk
	defer func() { // Wait for all goroutines that were started.
		for _, c := range next {
			<-c
		}
	}()
	for rep.Entries < size {
		for ; from < size && len(next) < 2*runtime.GOMAXPROCS(0); from += chunk {
			c, from := make(chan verifiedChunk, 1), from
			go func() { c <- a.readChunk(from, min(chunk, size-from)) }()
			next = append(next, c)
		}
		p := <-next[0]
		next = next[1:]
		if err := cmp.Or(context.Cause(ctx), p.err); err != nil {
			return err
		}
		for _, at := range p.entries {
			if err := a.replayEntry(at); err != nil {
				return entryError(at.index, err)
			}
		}
		rep.Entries += uint64(len(p.entries))
		if progress != nil {
			progress(rep.Entries, size)
		}
	}
	return nil
}

// entryError reports a stored entry that cannot be opened or applied. The ledger is corrupt, unless a newer release
// wrote the entry.
func entryError(index uint64, err error) error {
	if errors.Is(err, record.ErrNewer) {
		return fmt.Errorf("entry %d: %w", index, record.ErrNewer)
	}
	return fmt.Errorf("%w: entry %d: %w", ErrCorrupt, index, err)
}

// A verifiedChunk is a consecutive range of log entries whose signatures were verified.
type verifiedChunk struct {
	entries []positionedEntry
	err     error
}

func (a *audit) readChunk(from, n uint64) verifiedChunk {
	placed, raws, err := a.leaves(from, n)
	if err != nil {
		return verifiedChunk{err: err}
	}
	entries, errs := openEntries(raws, true)
	for i, err := range errs {
		if err != nil {
			return verifiedChunk{err: entryError(placed[i].index, err)}
		}
		placed[i].entry = &entries[i]
	}
	return verifiedChunk{entries: placed}
}

// leaves reads n entries starting at the given index, without verifying them.
func (a *audit) leaves(from, n uint64) ([]positionedEntry, []record.Raw, error) {
	found, raws := make([]positionedEntry, 0, n), make([]record.Raw, 0, n)
	err := a.eachLeaf(a.r, indexRange{from, from + n}, func(at uint64, raw []byte) error {
		raw = bytes.Clone(raw)
		leaf, err := record.OpenLeaf(raw)
		if err != nil {
			return entryError(at, err)
		}
		found, raws = append(found, positionedEntry{index: at, time: leaf.Time, leaf: raw}), append(raws, leaf.Entry)
		return nil
	})
	return found, raws, err
}

func (a *audit) replayEntry(p positionedEntry) error {
	by, e := p.entry.By(), p.entry.Value
	next, err := a.nextSeq(by, e.Stream)
	switch {
	case err != nil:
		return err
	case e.Seq != next:
		return &SequenceError{Have: e.Seq, Want: next}
	case p.time < a.time:
		return fmt.Errorf("the ledger's timestamps decrease from %d to %d", a.time, p.time)
	}
	if p.index%bucketSize == 0 {
		if err := a.flushBucket(); err != nil {
			return err
		}
	}
	p.prior, a.time = a.time, p.timeAfter()
	eff, err := account.Apply(a, by, p.time, e)
	if err != nil {
		return err
	}
	if err := derive(a, p, eff); err != nil {
		return err
	}
	deriveTree(a, p, &a.compactRange)
	return a.mismatch
}

// list implements writer.
func (a *audit) list(k []byte, p positionedEntry, item ...byte) {
	k = bucketKey(k, p.index)
	list := a.lists[string(k)]
	if list == nil {
		list = new([]byte)
		a.lists[string(k)] = list
	}
	*list = append(*list, item...)
}

// flushBucket emits the posting lists and encodes the changed state at the end of a bucket.
func (a *audit) flushBucket() error {
	for k, v := range a.lists {
		a.set([]byte(k), *v)
	}
	clear(a.lists)
	return a.flush(func(h *state) { h.value = nil }) // Keep only the encoded form, which takes less memory.
}

// set implements writer. Instead of writing, it compares the recomputed key and value with the store. If two entries
// produce the same key, for example by sharing an idempotency key, the comparison fails for one of them.
func (a *audit) set(k, v []byte) {
	a.keys++
	switch {
	case a.write != nil:
		a.write(k, v)
		return
	case k[0] == keyEntry[0]: // Entries were just read from the store and are canonical, so they need no comparison.
		return
	case a.sum != nil:
		a.sum.add(k, v)
		return
	}
	have, err := getFrom(a.r, k)
	switch {
	case a.mismatch != nil:
	case err != nil:
		a.mismatch = err
	case have == nil:
		a.mismatch = fmt.Errorf("the entry's %s is missing", describeKey(k))
	case isPrefixKey(k) && !containsIndex(have, v), !isPrefixKey(k) && !bytes.Equal(have, v):
		a.mismatch = fmt.Errorf("the entry's stored %s differs from the recomputed one", describeKey(k))
	}
}

// A tally counts and hashes the stored keys other than entries and state.
type tally struct {
	keys uint64
	sum  *multisetHash // nil if no hash is needed
	// archived is set if the store may name an archive, which another keeper's copy must not.
	archived bool
}

// count tallies the stored index keys. It runs concurrently with the replay.
func (a *audit) count(ctx context.Context, t *tally) error {
	head, _, err := readHead(a.view)
	if err != nil {
		return err
	}
	// Skip the log entries, because the replay already reads all of them.
	log, end := key(keyEntry, u64(0)), key(keyEntry, u64(head.Size))
	for _, part := range []pebble.IterOptions{
		{UpperBound: log}, {LowerBound: end, UpperBound: stateRange.LowerBound}, {LowerBound: stateRange.UpperBound},
	} {
		if err := t.count(ctx, a.r, &part); err != nil {
			return err
		}
	}
	return nil
}

func (t *tally) count(ctx context.Context, r pebble.Reader, part *pebble.IterOptions) error {
	it, err := r.NewIter(part)
	if err != nil {
		return err
	}
	for it.First(); it.Valid() && ctx.Err() == nil; it.Next() {
		switch k := it.Key(); {
		case string(k) == metaFormat || string(k) == metaHead || string(k) == metaMark:
		case string(k) == metaArchive && t.archived:
		case isPrefixKey(k):
			for at := range slices.Chunk(it.Value(), 8) {
				t.add(k, at)
			}
		default:
			t.add(k, it.Value())
		}
	}
	return cmp.Or(it.Error(), it.Close(), context.Cause(ctx))
}

func (t *tally) add(k, v []byte) {
	t.keys++
	if t.sum != nil {
		t.sum.add(k, v)
	}
}

// compare checks that the store contains exactly the derived keys and that every stored state equals the recomputed
// one. It returns the number of keys.
func (a *audit) compare(stored tally) (uint64, error) {
	it, err := a.r.NewIter(&stateRange)
	if err != nil {
		return 0, err
	}
	n := 0
	for it.First(); it.Valid(); it.Next() {
		n++
		if want := a.states[string(it.Key())]; want == nil || !bytes.Equal(want.stored, it.Value()) {
			return 0, cmp.Or(fmt.Errorf("%w: a stored %s does not match the entries",
				ErrCorrupt, describeKey(it.Key())), it.Close())
		}
	}
	if err := cmp.Or(it.Error(), it.Close()); err != nil {
		return 0, err
	}
	keys := a.size + stored.keys
	if keys != a.keys || n != len(a.states) {
		return 0, fmt.Errorf("%w: the store has %d keys and %d states, but the entries produce %d and %d",
			ErrCorrupt, keys, n, a.keys, len(a.states))
	}
	if stored.sum != nil && stored.sum.total != a.sum.total {
		return 0, fmt.Errorf("%w: the stored indexes do not match the entries", ErrCorrupt)
	}
	return keys + uint64(n), nil
}

// stateRange limits an iterator to the state keys, which start with "s/".
var stateRange = pebble.IterOptions{LowerBound: []byte("s"), UpperBound: []byte("t")}

// describeKey returns a human-readable description of a key for error messages.
func describeKey(k []byte) string {
	names := map[string]string{
		keyEntry: "log leaf", keyHash: "tree hashes", keyRef: "hash index", keyIdem: "idempotency key",
		keyBalance: "balances", keyJob: "job index", keyLease: "lease index", keyNode: "party index",
		keyKind:   "type index",
		keyMinute: "time index",
	}
	n, ok := names[string(k[:min(2, len(k))])]
	switch {
	case ok && len(k) >= 10 && (itemSize(k) > 0 || k[0] == keyHash[0]):
		return fmt.Sprintf("%s from %d on", n, bucketSize*binary.BigEndian.Uint64(k[len(k)-8:]))
	case ok && k[0] == keyEntry[0] && len(k) >= 10:
		return fmt.Sprintf("%s at %d", n, binary.BigEndian.Uint64(k[2:]))
	case ok:
		return n
	}
	return fmt.Sprintf("state %.4q", k)
}
