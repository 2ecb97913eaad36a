package ledger

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"idlemesh/ledger/record"
)

// hashPrefixSize is the number of leading hash bytes that serve as the key in an index from hashes to log entries.
// Such short keys can collide, by accident or through about an hour of brute force. Each value therefore lists the
// 8-byte log positions of all matching entries, and readers compare the full hash. Values are appended with Pebble
// merges.
const hashPrefixSize = 8

func refPrefixKey(r record.Ref) []byte { return key(keyRef, r[:hashPrefixSize]) }

func idemPrefixKey(author record.NodeID, idem record.Ref) []byte {
	h := sha256.Sum256(append(author[:], idem[:]...))
	return key(keyIdem, h[:hashPrefixSize])
}

func isPrefixKey(k []byte) bool {
	return bytes.HasPrefix(k, []byte(keyRef)) || bytes.HasPrefix(k, []byte(keyIdem))
}

// lookupPrefix returns the indexes of the entries listed under the hash-prefix key k.
func (v view) lookupPrefix(k []byte) (at []uint64, err error) {
	p, err := v.get(k)
	if err != nil {
		return nil, err
	}
	if len(p)%8 != 0 {
		return nil, corrupt("hint", p)
	}
	for ; len(p) > 0; p = p[8:] {
		at = append(at, binary.BigEndian.Uint64(p))
	}
	return at, nil
}

// containsIndex reports whether the hash-prefix value v lists the given 8-byte entry index.
func containsIndex(v, at []byte) bool {
	for ; len(v) >= 8; v = v[8:] {
		if bytes.Equal(v[:8], at) {
			return true
		}
	}
	return false
}

// find returns the index of the entry with that Ref.
func (v view) find(r record.Ref) (index uint64, there bool, err error) {
	all, err := v.lookupPrefix(refPrefixKey(r))
	for _, at := range all {
		leaf, _, err := v.leaf(at)
		if err != nil || record.Ref(sha256.Sum256(leaf.Entry)) == r {
			return at, err == nil, err
		}
	}
	return 0, false, err
}

// An existingEntry is a log entry that was found by its idempotency key.
type existingEntry struct {
	index uint64
	time  record.Millis
	entry record.Entry
}

// idem returns the entry that author wrote under an idempotency key, or nil if there is none.
func (v view) idem(author record.NodeID, idem record.Ref) (*existingEntry, error) {
	all, err := v.lookupPrefix(idemPrefixKey(author, idem))
	for _, at := range all {
		leaf, _, err := v.leaf(at)
		if err != nil {
			return nil, err
		}
		e, err := record.Open[record.Entry](leaf.Entry)
		if err != nil {
			return nil, fmt.Errorf("%w: entry %d: %w", ErrCorrupt, at, err)
		}
		if e.By() == author && e.Value.Idem == idem {
			return &existingEntry{at, leaf.Time, e.Value}, nil
		}
	}
	return nil, err
}
