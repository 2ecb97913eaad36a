package fitting

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// A File is a file that a job sees under /in.
type File struct {
	Path string // relative to /in
	*io.SectionReader
}

// reopener is an io.ReaderAt that opens its file for each read, so that a large directory needs no descriptors.
type reopener func() (io.ReadCloser, error)

func (open reopener) ReadAt(p []byte, offset int64) (int, error) {
	f, err := open()
	if err != nil {
		return 0, err
	}
	defer f.Close()
	r, ok := f.(io.ReaderAt)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	return r.ReadAt(p, offset)
}

// Files lists the files that an upload of the inputs would contain, sorted by path.
func Files(inputs []client.Input) (files []File, err error) {
	for _, in := range inputs {
		if in.Stored != nil {
			files = append(files, File{in.Name, UnreadFile(in.Stored)})
			continue
		}
		if in.Dir == nil {
			r, err := SectionOf(in.Open)
			if err != nil {
				return nil, err
			}
			files = append(files, File{in.Name, r})
			continue
		}
		listing, err := in.List()
		if err != nil {
			return nil, fmt.Errorf("input %s: %w", in.Name, err)
		}
		for _, f := range listing.Files {
			r, err := SectionOf(func() (io.ReadCloser, error) { return in.Dir.Open(f.Path) })
			if err != nil {
				return nil, err
			}
			files = append(files, File{in.Name + "/" + f.Path, r})
		}
	}
	slices.SortFunc(files, func(a, b File) int { return cmp.Compare(a.Path, b.Path) })
	return files, nil
}

// FindFile returns the file with the given path in a list from Files.
func FindFile(files []File, path string) (*io.SectionReader, error) {
	i, ok := slices.BinarySearchFunc(files, path, func(f File, path string) int { return cmp.Compare(f.Path, path) })
	if !ok {
		return nil, &fs.PathError{Op: "input", Path: path, Err: fs.ErrNotExist}
	}
	return files[i].SectionReader, nil
}

// SectionOf returns a reader of the file that open opens. A file that cannot seek is read into memory.
func SectionOf(open func() (io.ReadCloser, error)) (*io.SectionReader, error) {
	f, err := open()
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if s, ok := f.(io.Seeker); ok {
		size, err := s.Seek(0, io.SeekEnd)
		return io.NewSectionReader(reopener(open), 0, size), err
	}
	piped, err := io.ReadAll(f)
	return io.NewSectionReader(bytes.NewReader(piped), 0, int64(len(piped))), err
}

// UnreadFile stands in for an input that stays on the mesh. It holds zeros, which suffices to meter a model's weights.
// Until the input is resolved, it is larger than any file.
func UnreadFile(s *client.Stored) *io.SectionReader {
	const unknownSize = 1 << 50
	if s.Blob.Ref == (record.Ref{}) {
		return io.NewSectionReader(zeros{}, 0, unknownSize)
	}
	return io.NewSectionReader(zeros{}, 0, int64(s.Blob.Size))
}

type zeros struct{}

// ReadAt implements io.ReaderAt.
func (zeros) ReadAt(p []byte, _ int64) (int, error) {
	clear(p)
	return len(p), nil
}
