// Package npz finds an array in one of NumPy's .npz archives, and reads it in constant memory.
//
// Functions report a malformed archive through package abort. A Member is not safe for concurrent use.
package npz

import (
	"archive/zip"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
)

// MaxExpandedSize limits the bytes of a compressed array. Open checks the size that the archive declares, and no read
// goes beyond that size.
const MaxExpandedSize = 4 << 30

// A Member is a .npy file in an archive.
type Member struct {
	// Contents reads the file. If that is compressed, a read before the previous one decompresses from the start.
	Contents     *io.SectionReader
	IsCompressed bool
	// Offset is the position of the contents in the archive.
	Offset int64

	stream stream
}

// IsArchive reports whether a file begins as a ZIP archive does, with a member or with the end of an empty archive.
func IsArchive(file io.ReaderAt) bool {
	var prefix [4]byte
	n, _ := file.ReadAt(prefix[:], 0)
	return string(prefix[:n]) == "PK\x03\x04" || string(prefix[:n]) == "PK\x05\x06"
}

// Open returns the array with a name. The name may be empty if the archive has only one array.
func Open(file *io.SectionReader, name string) *Member {
	archive, err := zip.NewReader(file, file.Size())
	if !errors.Is(err, zip.ErrInsecurePath) { // No name becomes the path of a file.
		abort.On(damaged(err))
	}
	entry := find(archive, name)
	m := &Member{IsCompressed: entry.Method != zip.Store, stream: stream{entry: entry}}
	m.Offset, err = entry.DataOffset()
	abort.On(damaged(err))
	size := int64(min(entry.UncompressedSize64, math.MaxInt64))
	switch {
	case m.IsCompressed && size > MaxExpandedSize:
		abort.Errorf("%q expands to %d bytes, and the limit is %d GiB; save it without compression, with numpy.savez",
			entry.Name, size, MaxExpandedSize>>30)
	case m.IsCompressed:
		abort.On(damaged(m.stream.rewind()))
		m.Contents = io.NewSectionReader(&m.stream, 0, size)
	case m.Offset < 0 || size > file.Size()-m.Offset:
		abort.On(damaged(io.ErrUnexpectedEOF))
	default:
		m.Contents = io.NewSectionReader(file, m.Offset, size)
	}
	return m
}

// find returns the archive's member for the array with a name, or its only array if the name is empty.
func find(archive *zip.Reader, name string) (found *zip.File) {
	const maxListed = 20
	var names []string
	for _, entry := range archive.File {
		key, isArray := strings.CutSuffix(entry.Name, ".npy")
		if !isArray {
			continue
		}
		names = append(names, key)
		if name == "" || name == key || name == entry.Name {
			found = entry // Of several with one name, NumPy also takes the last.
		}
	}
	if len(names) == 0 {
		abort.Errorf("this ZIP archive has no .npy files; unpack it, or if it is a spreadsheet, save it as CSV")
	}
	if found == nil || name == "" && len(names) > 1 {
		abort.Errorf("the archive has %d arrays, named %q; add one of the names to the path, as in %q",
			len(names), names[:min(len(names), maxListed)], "/in/NAME/"+names[0])
	}
	return found
}

// Verify reads what is left of the member, and aborts if it does not match its checksum.
func (m *Member) Verify() {
	if m.stream.reader == nil {
		abort.On(damaged(m.stream.rewind()))
	}
	_, err := io.Copy(io.Discard, m.stream.reader)
	abort.On(damaged(err))
	m.stream.reader = nil
}

// damaged adds the next step to an error of package zip, and keeps nil.
func damaged(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("the archive is damaged or incomplete; copy it again, or write it with numpy.savez: %w", err)
}

// A stream gives random access to a member that can only be read in order.
type stream struct {
	entry    *zip.File
	reader   io.Reader
	position int64
}

func (s *stream) rewind() (err error) {
	s.position = 0
	s.reader, err = s.entry.Open()
	return err
}

// ReadAt implements io.ReaderAt. It skips forward to the offset, after starting again if it is already past that.
func (s *stream) ReadAt(data []byte, offset int64) (int, error) {
	if s.reader == nil || offset < s.position {
		if err := s.rewind(); err != nil {
			return 0, damaged(err)
		}
	}
	skipped, err := io.CopyN(io.Discard, s.reader, offset-s.position)
	s.position += skipped
	if err != nil {
		return 0, damaged(err)
	}
	n, err := io.ReadFull(s.reader, data)
	s.position += int64(n)
	return n, damaged(err)
}
