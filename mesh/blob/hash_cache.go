package blob

import (
	"os"
	"path/filepath"
	"time"

	"idlemesh/ledger/record"
)

// A hashCache holds the hashes computed for a Source. Its file contains a checksum followed by the CBOR encoding. If
// the file is missing or corrupt, the source is simply hashed again. In-memory stores cache nothing.
type hashCache struct {
	Plain  record.Ref `cbor:"1,keyasint"` // hash of the plaintext
	Ref    record.Ref `cbor:"2,keyasint"`
	Leaves []leaf     `cbor:"3,keyasint"`
}

// hashCacheTTL is how long cached hashes are kept.
const hashCacheTTL = 30 * 24 * time.Hour

func (s *Store) hashCachePath(l *lazyBlob) string {
	return filepath.Join(s.dir, "memo", l.cacheKey.String())
}

func (s *Store) loadHashes(l *lazyBlob) (m hashCache, ok bool) {
	if s.dir == "" || l.Stamp == "" {
		return m, false
	}
	b, err := os.ReadFile(s.hashCachePath(l))
	const n = len(record.Ref{})
	ok = err == nil && len(b) > n && Sum(b[n:]) == record.Ref(b) && record.Decode(b[n:], &m) == nil
	return m, ok && int64(len(m.Leaves)) == groupsOf(l.Size)
}

func (s *Store) saveHashes(l *lazyBlob, m hashCache) {
	if b, err := record.Encode(m); err == nil && s.dir != "" && l.Stamp != "" {
		sum := Sum(b)
		_ = os.WriteFile(s.hashCachePath(l), append(sum[:], b...), 0o600)
	}
}

func (s *Store) deleteHashes(l *lazyBlob) {
	if s.dir != "" {
		remove(s.hashCachePath(l))
	}
}

func (s *Store) expireHashCache() {
	list, _ := os.ReadDir(filepath.Join(s.dir, "memo"))
	for _, d := range list {
		if i, err := d.Info(); err == nil && s.cfg.Now().Sub(i.ModTime()) > hashCacheTTL {
			remove(filepath.Join(s.dir, "memo", d.Name()))
		}
	}
}
