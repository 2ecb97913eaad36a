package diskmap

import (
	"os"
	"path/filepath"
)

// A scratchFile is created by its first write. It is unlinked at once where the system allows that, so that it neither
// outlives the process nor appears in a copy of its directory.
type scratchFile struct {
	path   string
	f      *os.File
	linked bool
	closed bool
}

func (s *scratchFile) write(b []byte, off int64) error {
	if s.closed {
		return os.ErrClosed
	}
	if s.f == nil {
		if err := os.MkdirAll(filepath.Dir(s.path), 0o700); err != nil {
			return err
		}
		f, err := os.OpenFile(s.path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
		s.f, s.linked = f, os.Remove(s.path) != nil
	}
	_, err := s.f.WriteAt(b, off)
	return err
}

func (s *scratchFile) read(b []byte, off int64) error {
	_, err := s.f.ReadAt(b, off)
	return err
}

func (s *scratchFile) close() {
	s.closed = true
	if s.f != nil {
		s.f.Close()
	}
	if s.linked {
		_ = os.Remove(s.path) // The next process truncates a file that stays.
	}
}
