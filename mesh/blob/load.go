package blob

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"idlemesh/ledger/record"
)

// load rebuilds the index from the files in the store's directory.
func (s *Store) load() error {
	s.log = &journal{
		dir: filepath.Join(s.dir, "small"), write: s.writeAt, sync: syncData, all: map[uint32]*segment{},
	}
	// Files in tmp were left by interrupted puts.
	if err := os.RemoveAll(filepath.Join(s.dir, "tmp")); err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(filepath.Join(s.dir, "small"), 0o700), s.restoreDirs()); err != nil {
		return err
	}
	if err := errors.Join(s.loadLarge(), s.loadParts(), s.loadKept()); err != nil {
		return err
	}
	s.expireHashCache()
	defer s.pins.BulkLoad()()
	defer s.cold.entries.BulkLoad()()
	defer s.demote()
	return s.loadSegments()
}

func (s *Store) loadLarge() error {
	return filepath.WalkDir(filepath.Join(s.dir, "large"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		ref, err := record.ParseRef(d.Name())
		if err != nil || path != s.largePath(ref) {
			return nil // not a blob file
		}
		i, err := d.Info()
		if err != nil {
			return err
		}
		e := &entry{ref: ref, size: sizeOf(i.Size())}
		if e.size <= 0 {
			s.cfg.Log.Warn("removing a truncated blob", "file", path)
			remove(path)
			return nil
		}
		s.used += e.cost()
		s.insertLocked(e)
		return nil
	})
}

// sizeOf returns the blob size for a given file size. The file ends with one leaf hash per group.
func sizeOf(file int64) int64 {
	const l = int64(len(leaf{}))
	return file - (file+groupBytes+l-1)/(groupBytes+l)*l
}

func (s *Store) loadParts() error {
	list, err := os.ReadDir(filepath.Join(s.dir, "part"))
	if err != nil {
		return err
	}
	for _, d := range list {
		ref, err := record.ParseRef(d.Name())
		if err != nil {
			continue
		}
		i, err := d.Info()
		if err != nil {
			return err
		}
		p := &partialBlob{size: i.Size() - i.Size()%groupBytes, interruptedAt: i.ModTime()}
		if p.size == 0 {
			remove(s.partPath(ref))
			continue
		}
		s.used += p.size
		s.parts[ref] = p
	}
	return nil
}

func (s *Store) loadSegments() error {
	list, err := filepath.Glob(filepath.Join(s.dir, "small", "????????.seg"))
	if err != nil {
		return err
	}
	slices.Sort(list)
	for i, path := range list {
		var id uint32
		if _, err := fmt.Sscanf(filepath.Base(path), "%08d.seg", &id); err != nil {
			continue
		}
		s.log.last = max(s.log.last, id)
		if err := s.loadSegment(path, id, i == len(list)-1); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil
}

// loadSegment indexes a segment file. If it is the last segment and not full, a torn record at its end is truncated
// and it becomes the active segment.
func (s *Store) loadSegment(path string, id uint32, last bool) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	i, err := f.Stat()
	if err != nil {
		f.Close()
		return err
	}
	seg := &segment{f: f, id: id}
	s.log.all[id] = seg
	salt, end, err := scan(f, i.Size(), func(r segRecord, off, n int64) {
		s.pinLocked(r.ref, r.until, seg)
		if !r.pin {
			e := &entry{ref: r.ref, size: n, seg: seg, off: off}
			s.used += e.cost()
			s.insertLocked(e)
		}
	})
	if salt == nil {
		// The header is missing or corrupt. Without its salt, no record in the segment can be validated.
		s.cfg.Log.Warn("skipping corrupt blob segment", "file", path, "err", err)
		f.Close()
		delete(s.log.all, id)
		return os.Rename(path, path+damagedSuffix)
	}
	if err != nil {
		f.Close()
		return err
	}
	seg.salt, seg.size = slices.Clone(salt), end
	if last && end < segSize {
		if hasData(f, end, i.Size()) {
			s.cfg.Log.Warn("dropping an incomplete record; the file was cut short by a crash or damaged", "file", path)
		}
		s.log.active = seg
		return f.Truncate(end)
	}
	return nil
}

// hasData reports whether a range of a segment holds anything but the zeros of erased records.
func hasData(f io.ReaderAt, from, to int64) bool {
	b, err := io.ReadAll(io.NewSectionReader(f, from, to-from))
	return err != nil || len(bytes.TrimLeft(b, "\x00")) > 0
}
