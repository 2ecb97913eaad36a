package ledger

import (
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/tree"
)

// The lowest three levels of the Merkle tree are not stored. They make up seven eighths of all hashes, and each can
// be recomputed from at most 4 entries. The store holds the tree over groups of 8 entries, in tlog's storage order
// with each group treated as one leaf.
const (
	unstoredLevels = 3 // levels that are not stored
	hashGroupSize  = 1 << unstoredLevels
)

// deriveTree stores the root hash of each Merkle subtree that is completed by the new leaf.
func deriveTree(to writer, p positionedEntry, e *tree.CompactRange) {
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
		last = ^uint64(0) // number of the bucket that was read last
		list []byte
	)
	for i, n := range at {
		level, of := tlog.SplitStoredHashIndex(n)
		if level < unstoredLevels {
			if out[i], err = v.computeHash(level, of); err != nil {
				return nil, err
			}
			continue
		}
		leaf := uint64(of+1)<<level - 1 // the leaf that completed this hash
		if leaf/bucketSize != last {
			last = leaf / bucketSize
			if list, err = v.get(bucketKey([]byte(keyHash), leaf)); err != nil {
				return nil, err
			}
		}
		first := tlog.StoredHashIndex(0, int64(last*bucketSize/hashGroupSize))
		p := list[min(len(list), int(tlog.StoredHashIndex(level-unstoredLevels, of)-first)*tlog.HashSize):]
		if len(p) < tlog.HashSize {
			return nil, fmt.Errorf("%w: the Merkle tree hash at position %d is missing", ErrCorrupt, leaf)
		}
		out[i] = tlog.Hash(p[:tlog.HashSize])
	}
	return out, nil
}

// computeHash recomputes an unstored low-level hash from its entries.
func (v view) computeHash(level int, of int64) (tlog.Hash, error) {
	var e tree.CompactRange
	for i := range uint64(1) << level {
		at := uint64(of)<<level + i
		leaf, err := v.rawLeaf(at)
		if err != nil {
			return tlog.Hash{}, err
		}
		e.Add(i, leaf)
	}
	return tlog.Hash(e.Root()), nil
}
