package blob

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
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

// These bound a directory of cached hashes. A GiB of content takes 34 KiB there.
const (
	hashCacheTTL   = 30 * 24 * time.Hour
	hashCacheBytes = 64 << 20
)

// hashCachePaths returns the places for a source's hashes, in the order of preference.
func (s *Store) hashCachePaths(l *lazyBlob) (paths []string) {
	if s.dir == "" || l.cacheKey == (record.Ref{}) {
		return nil
	}
	if s.cfg.HashDir != "" {
		paths = append(paths, filepath.Join(s.cfg.HashDir, l.cacheKey.String()))
	}
	return append(paths, filepath.Join(s.dir, "memo", l.cacheKey.String()))
}

func (s *Store) loadHashes(l *lazyBlob) (m hashCache, ok bool) {
	const n = len(record.Ref{})
	for _, path := range s.hashCachePaths(l) {
		b, err := os.ReadFile(path)
		if err == nil && len(b) > n && Sum(b[n:]) == record.Ref(b) && record.Decode(b[n:], &m) == nil {
			return m, int64(len(m.Leaves)) == groupsOf(l.Size)
		}
	}
	return m, false
}

func (s *Store) saveHashes(l *lazyBlob, m hashCache) {
	b, err := record.Encode(m)
	if err != nil {
		return
	}
	sum := Sum(b)
	for _, path := range s.hashCachePaths(l) {
		if os.MkdirAll(filepath.Dir(path), 0o700) == nil && os.WriteFile(path, append(sum[:], b...), 0o600) == nil {
			s.savedHashes.Store(s.cfg.HashDir != "")
			return
		}
	}
}

func (s *Store) deleteHashes(l *lazyBlob) {
	for _, path := range s.hashCachePaths(l) {
		remove(path)
	}
}

func (s *Store) expireHashCache() {
	pruneHashes(filepath.Join(s.dir, "memo"), s.cfg.Now(), hashCacheBytes)
}

// pruneHashes removes the expired hashes from a directory, and the oldest of those that exceed a limit in bytes.
func pruneHashes(dir string, now time.Time, limit int64) {
	const diskBlock = 4096
	nameLength := len(record.Ref{}.String())
	list, _ := os.ReadDir(dir)
	var files []fs.FileInfo
	for _, d := range list {
		if info, err := d.Info(); err == nil && len(d.Name()) == nameLength {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, f := range files {
		limit -= max(f.Size(), diskBlock)
		if limit < 0 || now.Sub(f.ModTime()) > hashCacheTTL {
			remove(filepath.Join(dir, f.Name()))
		}
	}
}
