package ledger

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// A view reads stored values by key. It implements account.State and tlog.HashReader.
type view struct {
	mesh    record.Mesh
	archive *archive // nil for a copy of a store, which has all entries
	// get returns the value, or nil when there is none.
	get func(key []byte) ([]byte, error)
}

// getFrom returns a copy of key's value, or nil.
func getFrom(r pebble.Reader, key []byte) ([]byte, error) {
	v, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	out := append(make([]byte, 0, len(v)), v...)
	return out, closer.Close()
}

func (v view) Mesh() record.Mesh { return v.mesh }

func (v view) Balance(id account.ID) (b account.Balance, err error) {
	p, err := v.get(accountKey(stateBalance, id))
	if err != nil || p == nil {
		return b, err
	}
	return b, b.UnmarshalBinary(p)
}

func (v view) Job(r record.Ref) (j account.Job, err error) {
	return j, v.decode(key(stateJob, r[:]), &j)
}

func (v view) Task(t account.Task) (s account.TaskState, err error) {
	return s, v.decode(taskKey(t), &s)
}

func (v view) Lease(r record.Ref) (l account.Lease, err error) {
	return l, v.decode(key(stateLease, r[:]), &l)
}

func (v view) Deposited(external string) (bool, error) {
	p, err := v.get(depositKey(external))
	return p != nil, err
}

func (v view) Minted(day uint32) (record.Amount, error) {
	n, err := v.number(key(stateMinted, u32(day)))
	return record.Amount(n), err
}

func (v view) Fact(n account.Name, into any) error { return v.decode(factKey(n), into) }

// nextSeq returns the next sequence number in the given author's stream.
func (v view) nextSeq(by record.NodeID, stream record.Ref) (uint64, error) {
	return v.number(key(stateSeq, by[:], stream[:]))
}

func (v view) number(k []byte) (uint64, error) {
	p, err := v.get(k)
	if err != nil || p == nil {
		return 0, err
	}
	if len(p) != 8 {
		return 0, corrupt("number", p)
	}
	return binary.BigEndian.Uint64(p), nil
}

func (v view) decode(k []byte, into any) error {
	p, err := v.get(k)
	if err != nil || p == nil {
		return err
	}
	if err := record.Decode(p, into); err != nil {
		return fmt.Errorf("%w: state: %w", ErrCorrupt, err)
	}
	return nil
}

// leaf returns the leaf at index, both decoded and encoded.
func (v view) leaf(index uint64) (l record.Leaf, raw []byte, err error) {
	if raw, err = v.rawLeaf(index); err != nil {
		return l, nil, err
	}
	if l, err = record.OpenLeaf(raw); err != nil {
		return l, nil, fmt.Errorf("%w: entry %d: %w", ErrCorrupt, index, err)
	}
	return l, raw, nil
}

// rawLeaf returns the encoded leaf at index, from the store or else from the archive.
func (v view) rawLeaf(index uint64) ([]byte, error) {
	raw, err := v.get(key(keyEntry, u64(index)))
	if err != nil || raw != nil {
		return raw, err
	}
	return v.archivedLeaf(index)
}

// eachLeaf calls f for the encoded leaves of a range in order, which is faster than rawLeaf for each. The view must
// read from r. A leaf is valid only during the call. It is an error if an unexpected key lies among the entries.
func (v view) eachLeaf(r pebble.Reader, of indexRange, f func(index uint64, raw []byte) error) (err error) {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: key(keyEntry, u64(of.lo)), UpperBound: key(keyEntry, u64(of.hi))})
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(it.Close(), err) }()
	it.First()
	for at := of.lo; at < of.hi; at++ {
		stored := it.Valid() && bytes.Equal(it.Key(), key(keyEntry, u64(at)))
		var raw []byte
		if stored {
			raw, err = it.ValueAndErr()
		} else {
			raw, err = v.archivedLeaf(at)
		}
		if err == nil {
			err = f(at, raw)
		}
		if err != nil {
			return err
		}
		if stored {
			it.Next()
		}
	}
	if it.Valid() {
		return fmt.Errorf("%w: the key %q lies among the entries", ErrCorrupt, it.Key())
	}
	return nil
}

func corrupt(what string, v []byte) error {
	return fmt.Errorf("%w: invalid %s value of %d bytes", ErrCorrupt, what, len(v))
}
