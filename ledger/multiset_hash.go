package ledger

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
)

// A multisetHash is an order-independent digest of key-value pairs: the sum of a keyed hash of each pair. The hash
// key is random, secret and chosen after the store was written, so an attacker who wrote the store cannot pick values
// whose hashes cancel out.
type multisetHash struct {
	total [4]uint64
	key   [sha256.Size]byte
	buf   []byte
}

func newMultisetHash() *multisetHash {
	s := &multisetHash{}
	rand.Read(s.key[:])
	return s
}

// newEmpty returns an empty multisetHash with the same key as s, so that the two can be compared.
func (s *multisetHash) newEmpty() *multisetHash { return &multisetHash{key: s.key} }

func (s *multisetHash) add(k, v []byte) {
	s.buf = append(s.buf[:0], s.key[:]...)
	s.buf = binary.BigEndian.AppendUint32(s.buf, uint32(len(k)))
	s.buf = append(append(s.buf, k...), v...)
	h := sha256.Sum256(s.buf)
	for i := range s.total {
		s.total[i] += binary.BigEndian.Uint64(h[8*i:])
	}
}
