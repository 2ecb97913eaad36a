package ledger

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A plan accumulates the writes and the resulting tree head of a batch before it is committed.
type plan struct {
	stateCache
	batch        *pebble.Batch
	lists        map[string][]byte // items that the batch appends to each posting list
	uncommitted  map[string][]byte // entries and idempotency keys written by this batch, which it may read back
	head         tree.Head
	compactRange tree.CompactRange
	stamped      record.Millis // ledger time of the batch's first entry
	now          record.Millis
	prior        record.Millis // ledger time of the previous entry
	raftIndex    uint64
	raws         []record.Raw // accepted entries
	// This field holds any error from reading the store, so that an I/O failure is not reported as a rejected entry.
	failed error
}

func (l *Ledger) plan(batch iter.Seq[verifiedEntry], at stamp) (p *plan, outs []Outcome, err error) {
	// Most lookups are for keys that do not exist yet. An iterator can use the Bloom filters of all levels to answer
	// them, whereas a plain Get skips the filters of the last level.
	it, err := l.db.NewIter(&pebble.IterOptions{UseL6Filters: true})
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	p = &plan{
		batch: l.db.NewBatch(), lists: map[string][]byte{}, uncommitted: map[string][]byte{},
		stamped: at.time, now: at.time, prior: l.Time(), raftIndex: at.raftIndex,
		head: tree.Head{Size: l.UnsignedHead().Size},
	}
	get := func(k []byte) ([]byte, error) {
		v, err := seek(it, k)
		if err != nil {
			p.failed = err
		}
		return v, err
	}
	p.stateCache = stateCache{states: map[string]*state{}, load: func(k []byte) (state, error) {
		if h, ok := l.recent.get(k); ok {
			return h, nil
		}
		v, err := get(k)
		return state{stored: v}, err
	}}
	p.view = view{mesh: l.mesh.Value, archive: l.archive, get: func(k []byte) ([]byte, error) {
		if k[0] == 's' {
			h, err := p.read(k)
			if err != nil {
				return nil, err
			}
			return h.stored, nil
		}
		v, fresh := p.uncommitted[string(k)]
		if fresh && !isPrefixKey(k) {
			return v, nil
		}
		old, err := get(k)
		return append(old, v...), err
	}}
	if p.compactRange = slices.Clone(l.compactRange); p.compactRange == nil {
		p.compactRange, err = tree.ReadCompactRange(p.head.Size, p.view)
	}
	if err != nil {
		return p, nil, err
	}
	for o := range batch {
		out, err := p.add(o)
		if err != nil {
			return p, nil, err
		}
		outs = append(outs, out)
	}
	if len(p.raws) == 0 {
		return p, outs, nil
	}
	p.head.Root = p.compactRange.Root()
	return p, outs, p.finish()
}

// seek returns a copy of key's value, or nil.
func seek(it *pebble.Iterator, key []byte) ([]byte, error) {
	if !it.SeekPrefixGE(key) {
		return nil, it.Error()
	}
	v, err := it.ValueAndErr()
	return append(make([]byte, 0, len(v)), v...), err
}

// set implements writer.
func (p *plan) set(k, v []byte) {
	if isPrefixKey(k) {
		must(p.batch.Merge(k, v, nil))
	} else {
		must(p.batch.Set(k, v, nil))
	}
	if k[0] == keyIdem[0] || k[0] == keyEntry[0] {
		p.uncommitted[string(k)] = append(p.uncommitted[string(k)], v...)
	}
}

// list implements writer.
func (p *plan) list(k []byte, at positionedEntry, item ...byte) {
	k = bucketKey(k, at.index)
	p.lists[string(k)] = append(p.lists[string(k)], item...)
}

// finish adds the writes that happen once per batch: posting lists, metadata and changed state.
func (p *plan) finish() error {
	for k, items := range p.lists {
		must(p.batch.Merge([]byte(k), items, nil))
	}
	must(p.batch.Set([]byte(metaMark), u64(p.raftIndex), nil))
	must(p.batch.Set([]byte(metaHead), headValue(p.head, p.now), nil))
	if err := p.flush(func(h *state) { must(p.batch.Set([]byte(h.key), h.stored, nil)) }); err != nil {
		return err
	}
	must(sortBatch(p.batch))
	return nil
}

// sortBatch sorts the writes of b by key prefix, which halves the time Pebble takes to insert them. The sort is
// stable, so writes to the same key keep their order.
func sortBatch(b *pebble.Batch) error {
	type write struct {
		begin    uint64
		from, to int // byte range of this write in the batch's buffer
	}
	all := b.Repr()
	writes := make([]write, 0, b.Count())
	at := batchrepr.HeaderLen
	for r := b.Reader(); len(r) > 0; {
		_, k, _, _, err := r.Next()
		if err != nil {
			return err
		}
		to := len(all) - len(r)
		begin := [8]byte{k[0]} // Skip the second byte, which is '/' in every key.
		copy(begin[1:], k[2:])
		writes = append(writes, write{binary.BigEndian.Uint64(begin[:]), at, to})
		at = to
	}
	slices.SortFunc(writes, func(a, b write) int { return cmp.Or(cmp.Compare(a.begin, b.begin), a.from-b.from) })
	sorted := append(make([]byte, 0, len(all)), all[:batchrepr.HeaderLen]...)
	for _, w := range writes {
		sorted = append(sorted, all[w.from:w.to]...)
	}
	return b.SetRepr(sorted)
}

// must panics if err is not nil. It wraps writes to an open Pebble batch, which cannot fail.
func must(err error) {
	if err != nil {
		panic(fmt.Sprintf("ledger: write to an open batch: %v", err))
	}
}
