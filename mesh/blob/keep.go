package blob

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
)

// keptDir has a file for each name that Keep was given, with the blobs' hashes one after another.
const keptDir = "kept"

// A keptSets holds the named sets of blobs that must stay. Its lock is taken before the store's.
type keptSets struct {
	mu     sync.Mutex
	byName map[string]keptSet
}

type keptSet struct {
	refs    []record.Ref // sorted
	release func()
}

// Keep holds a set of blobs under a name, in place of that name's previous set. An empty set removes the name. Unlike
// a hold, the set survives a restart, and unlike a pin, it has no expiry and can be given up. It suits the only copy of
// something. The name must be a valid file name. After an error, the previous set stays.
func (s *Store) Keep(name string, refs ...record.Ref) error {
	k := &s.kept
	k.mu.Lock()
	defer k.mu.Unlock()
	refs = slices.SortedFunc(slices.Values(refs), func(x, y record.Ref) int { return bytes.Compare(x[:], y[:]) })
	previous, isKnown := k.byName[name]
	if slices.Equal(previous.refs, refs) {
		return nil
	}
	release := s.Hold(refs...)
	if err := s.writeKept(name, refs); err != nil {
		release()
		return fmt.Errorf("keep blobs: %w", err)
	}
	k.byName[name] = keptSet{refs, release}
	if len(refs) == 0 {
		delete(k.byName, name)
	}
	if isKnown {
		previous.release()
	}
	return nil
}

// KeptNames returns the names under which Keep holds blobs, in no order.
func (s *Store) KeptNames() []string {
	s.kept.mu.Lock()
	defer s.kept.mu.Unlock()
	return slices.Collect(maps.Keys(s.kept.byName))
}

func (s *Store) writeKept(name string, refs []record.Ref) error {
	if s.dir == "" {
		return nil
	}
	dir := filepath.Join(s.dir, keptDir)
	if len(refs) == 0 {
		return os.RemoveAll(filepath.Join(dir, name))
	}
	var b []byte
	for _, ref := range refs {
		b = append(b, ref[:]...)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return errors.Join(atomicfile.WriteFile(filepath.Join(dir, name), b), atomicfile.SyncDir(dir))
}

// loadKept holds the sets that an earlier process has kept.
func (s *Store) loadKept() error {
	files, err := os.ReadDir(filepath.Join(s.dir, keptDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, f := range files {
		if strings.HasPrefix(f.Name(), ".") { // The file is left over from an interrupted write.
			continue
		}
		b, err := os.ReadFile(filepath.Join(s.dir, keptDir, f.Name()))
		if err != nil {
			return err
		}
		var refs []record.Ref
		for size := len(record.Ref{}); len(b) >= size; b = b[size:] {
			refs = append(refs, record.Ref(b))
		}
		s.kept.byName[f.Name()] = keptSet{refs, s.Hold(refs...)}
	}
	return err
}

// outlastsPinLocked reports whether a blob whose pin has expired is still held. It then makes it an unpinned blob that
// is deleted when its last hold ends.
func (s *Store) outlastsPinLocked(e *entry) bool {
	if s.held[e.ref] == 0 {
		return false
	}
	e.elem, s.discards[e.ref] = s.lru.PushFront(e), true
	return true
}
