package blob

import (
	"os"
	"path/filepath"
	"time"

	"idlemesh/ledger/record"
)

// A memo is what reading a source came to. Its file is its hash and its CBOR; one that is
// missing or damaged costs only another reading. A store without a folder keeps none.
type memo struct {
	Plain  record.Ref `cbor:"1,keyasint"` // the content's hash
	Ref    record.Ref `cbor:"2,keyasint"`
	Leaves []leaf     `cbor:"3,keyasint"`
}

// memoLife is how long a memo is kept.
const memoLife = 30 * 24 * time.Hour

func (s *Store) memoPath(l *lazyBlob) string { return filepath.Join(s.dir, "memo", l.memo.String()) }

func (s *Store) recall(l *lazyBlob) (m memo, ok bool) {
	if s.dir == "" || l.Stamp == "" {
		return m, false
	}
	b, err := os.ReadFile(s.memoPath(l))
	const n = len(record.Ref{})
	ok = err == nil && len(b) > n && Sum(b[n:]) == record.Ref(b) && record.Decode(b[n:], &m) == nil
	return m, ok && int64(len(m.Leaves)) == groupsOf(l.Size)
}

func (s *Store) remember(l *lazyBlob, m memo) {
	if b, err := record.Encode(m); err == nil && s.dir != "" && l.Stamp != "" {
		sum := Sum(b)
		_ = os.WriteFile(s.memoPath(l), append(sum[:], b...), 0o600)
	}
}

func (s *Store) forget(l *lazyBlob) {
	if s.dir != "" {
		remove(s.memoPath(l))
	}
}

func (s *Store) dropOldMemos() {
	list, _ := os.ReadDir(filepath.Join(s.dir, "memo"))
	for _, d := range list {
		if i, err := d.Info(); err == nil && s.cfg.Now().Sub(i.ModTime()) > memoLife {
			remove(filepath.Join(s.dir, "memo", d.Name()))
		}
	}
}
