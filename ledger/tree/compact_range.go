package tree

import (
	"crypto/sha256"
	"math/bits"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
)

// A CompactRange holds the roots of the maximal perfect subtrees of a Merkle tree, from left to right. These hashes
// are enough to append a leaf and to compute the root without reading the store.
type CompactRange []tlog.Hash

// ReadCompactRange reads the compact range of the tree with size leaves.
func ReadCompactRange(size uint64, r tlog.HashReader) (CompactRange, error) {
	var at []int64
	for level := bits.Len64(size) - 1; level >= 0; level-- {
		if n := size >> level; n&1 == 1 {
			at = append(at, tlog.StoredHashIndex(level, int64(n-1)))
		}
	}
	return r.ReadHashes(at)
}

// Add appends the leaf at index. It returns the hashes that tlog stores for that leaf: the leaf hash, followed by the
// root of each subtree that the leaf completes.
func (e *CompactRange) Add(index uint64, leaf []byte) []tlog.Hash {
	h := tlog.RecordHash(leaf)
	done := []tlog.Hash{h}
	for ; index&1 == 1; index >>= 1 {
		last := len(*e) - 1
		h = tlog.NodeHash((*e)[last], h)
		*e = (*e)[:last]
		done = append(done, h)
	}
	*e = append(*e, h)
	return done
}

// Root returns the root of the tree.
func (e CompactRange) Root() record.Ref {
	if len(e) == 0 {
		return sha256.Sum256(nil)
	}
	h := e[len(e)-1]
	for i := len(e) - 2; i >= 0; i-- {
		h = tlog.NodeHash(e[i], h)
	}
	return record.Ref(h)
}
