package ledger

import (
	"fmt"

	"idlemesh/ledger/tree"

	"golang.org/x/mod/sumdb/tlog"
)

// The hashes of the tree's lowest levels are not stored: they are seven eighths of all,
// and follow from at most 4 entries each. What is stored is the tree over groups of 8
// entries, in the order that tlog gives the hashes of a log with a group for an entry.
const (
	unstoredLevels = 3 // levels that are not stored
	group          = 1 << unstoredLevels
)

// deriveTree writes the hashes that a leaf adds to the tree.
func deriveTree(to writer, p placed, e *tree.Edge) {
	for level, h := range e.Add(p.index, p.leaf) {
		if level >= unstoredLevels {
			to.list([]byte(keyHash), p, h[:]...)
		}
	}
}

// ReadHashes implements tlog.HashReader.
func (v view) ReadHashes(at []int64) (out []tlog.Hash, err error) {
	out = make([]tlog.Hash, len(at))
	var (
		last = ^uint64(0) // run that was read last
		list []byte
	)
	for i, n := range at {
		level, of := tlog.SplitStoredHashIndex(n)
		if level < unstoredLevels {
			if out[i], err = v.hash(level, of); err != nil {
				return nil, err
			}
			continue
		}
		leaf := uint64(of+1)<<level - 1 // which completed it
		if leaf/run != last {
			last = leaf / run
			if list, err = v.get(runKey([]byte(keyHash), leaf)); err != nil {
				return nil, err
			}
		}
		first := tlog.StoredHashIndex(0, int64(last*run/group))
		p := list[min(len(list), int(tlog.StoredHashIndex(level-unstoredLevels, of)-first)*tlog.HashSize):]
		if len(p) < tlog.HashSize {
			return nil, fmt.Errorf("%w: a tree hash at %d is missing", ErrCorrupt, leaf)
		}
		out[i] = tlog.Hash(p[:tlog.HashSize])
	}
	return out, nil
}

// hash computes one that is not stored.
func (v view) hash(level int, of int64) (tlog.Hash, error) {
	var e tree.Edge
	for i := range uint64(1) << level {
		at := uint64(of)<<level + i
		leaf, err := v.get(key(keyEntry, u64(at)))
		if err != nil {
			return tlog.Hash{}, err
		}
		if leaf == nil {
			return tlog.Hash{}, fmt.Errorf("%w: entry %d is missing", ErrCorrupt, at)
		}
		e.Add(i, leaf)
	}
	return tlog.Hash(e.Root()), nil
}
