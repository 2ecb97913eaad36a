package ledger

import (
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"

	"idlemesh/ledger/account"
)

// The indexes divide the log into buckets of bucketSize consecutive entries. For each bucket and each indexed value,
// such as a party or a job, one posting list holds the matching entries in log order.
//
// A few parties write most entries, so a batch mostly appends to the same lists, and each list is written once per
// batch with a Pebble merge. This takes a quarter as many keys as storing a separate key for each entry in each
// index. Each key ends with the bucket number, so lists sort by log position and stay short.
const bucketSize = 64

func bucketKey(k []byte, index uint64) []byte {
	return binary.BigEndian.AppendUint64(k, index/bucketSize)
}

// itemSize returns the size in bytes of one item in the posting list under key k. Each item starts with its entry's
// offset in the bucket. The result is zero for keys that start with "e/", because those hold log entries and not
// posting lists.
func itemSize(k []byte) int {
	switch k[0] {
	case keyJob[0], keyLease[0], keyKind[0]:
		return 1
	case keyNode[0]:
		return 2
	case keyBalance[0]:
		return 1 + 32
	}
	return 0
}

// items splits the value v of the posting list under k into its items.
func items(k, v []byte) (all [][]byte, err error) {
	n := itemSize(k)
	if n == 0 || len(v)%n != 0 || len(v) > bucketSize*n {
		return nil, corrupt("list", v)
	}
	all = make([][]byte, 0, len(v)/n)
	for ; len(v) > 0; v = v[n:] {
		all = append(all, v[:n])
	}
	return all, nil
}

// An indexIter iterates over log positions. It yields either the positions in all posting lists that share a key
// prefix, or every position in the log.
type indexIter struct {
	it      *pebble.Iterator
	prefix  int // length of the key before the bucket or entry number
	lo, hi  uint64
	reverse bool
	pending []uint64 // indexes read from the current key and not yet returned
	begun   bool
}

// newIndexIter returns an iterator over the indexes in [lo, hi) under prefix k, descending if reverse is set.
func newIndexIter(r pebble.Reader, k []byte, lo, hi uint64, reverse bool) (*indexIter, error) {
	from, to := u64(lo/bucketSize), u64((hi+bucketSize-1)/bucketSize)
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: key("", k, from), UpperBound: key("", k, to)})
	return &indexIter{it: it, prefix: len(k), lo: lo, hi: hi, reverse: reverse}, err
}

// next returns the next index. An iterator error ends the iteration and is returned by close.
func (w *indexIter) next() (index uint64, ok bool, err error) {
	for len(w.pending) == 0 {
		if !w.step() {
			return 0, false, nil
		}
		if err := w.read(); err != nil {
			return 0, false, err
		}
	}
	index, w.pending = w.pending[0], w.pending[1:]
	return index, true, nil
}

func (w *indexIter) step() bool {
	begun := w.begun
	w.begun = true
	switch {
	case w.reverse && !begun:
		return w.it.Last()
	case w.reverse:
		return w.it.Prev()
	case !begun:
		return w.it.First()
	}
	return w.it.Next()
}

// read loads the indexes of the current key into w.pending.
func (w *indexIter) read() error {
	k := w.it.Key()
	n := binary.BigEndian.Uint64(k[w.prefix:])
	w.pending = w.pending[:0]
	all, err := items(k, w.it.Value())
	for i := range all {
		x := all[i]
		if w.reverse {
			x = all[len(all)-1-i]
		}
		if at := n*bucketSize + uint64(x[0]); at >= w.lo && at < w.hi {
			w.pending = append(w.pending, at)
		}
	}
	return err
}

func (w *indexIter) close() error {
	err := w.it.Error()
	closing := w.it.Close()
	if err == nil {
		err = closing
	}
	return err
}

// balanceIn returns the balance that an account had when the log had the given size.
func balanceIn(r pebble.Reader, id account.ID, size uint64) (b account.Balance, err error) {
	w, err := newIndexIter(r, accountKey(keyBalance, id), 0, size, true)
	if err != nil {
		return b, err
	}
	index, ok, err := w.next()
	if ok {
		var all [][]byte
		all, err = items(w.it.Key(), w.it.Value())
		for _, x := range all {
			if x[0] == byte(index%bucketSize) {
				err = b.UnmarshalBinary(x[1:])
			}
		}
	}
	closing := w.close()
	if err == nil {
		err = closing
	}
	return b, err
}
