package record

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"sync/atomic"
)

// This cache holds the hashes of records that this process has signed or verified. It saves repeated signature
// checks, which dominate the cost when several packages decode the same job, bid, lease or receipt.
//
// The cache is package state, but it cannot change a result: a hash identifies exactly the bytes that were verified,
// and those bytes are known to be canonical. The cache is bounded and safe for concurrent use. An audit ignores the
// cache and verifies every signature again.
var verified verifyCache

type verifyCache [1 << 12]atomic.Pointer[cacheEntry]

// A cacheEntry holds a prefix of a record's signature next to the record's hash. Comparing the prefix first avoids
// hashing on most cache misses, which are the common case in an audit.
type cacheEntry struct {
	prefix uint64
	hash   Ref
}

func (m *verifyCache) has(raw Raw) bool {
	prefix := signaturePrefix(raw)
	p := m.slot(prefix).Load()
	return p != nil && p.prefix == prefix && p.hash == sha256.Sum256(raw)
}

func (m *verifyCache) add(raw Raw) {
	prefix := signaturePrefix(raw)
	m.slot(prefix).Store(&cacheEntry{prefix, sha256.Sum256(raw)})
}

func (m *verifyCache) slot(prefix uint64) *atomic.Pointer[cacheEntry] {
	return &m[prefix%uint64(len(m))]
}

// signaturePrefix returns the first 8 bytes of the signature at the end of a record.
func signaturePrefix(raw Raw) uint64 {
	return binary.LittleEndian.Uint64(raw[len(raw)-ed25519.SignatureSize:])
}
