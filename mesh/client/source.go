package client

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"idlemesh/mesh/blob"
)

// A watchedFile returns blob.ErrChanged from Close if the file was modified.
type watchedFile struct {
	*os.File
	was fs.FileInfo
}

func (f watchedFile) Close() error {
	is, err := f.Stat()
	if err == nil && !unchanged(f.was, is) {
		err = blob.ErrChanged
	}
	return errors.Join(err, f.File.Close())
}

func unchanged(a, b fs.FileInfo) bool {
	x, before := identify(a)
	y, after := identify(b)
	return a.Size() == b.Size() && x == y && before.Equal(after)
}

// fileSource returns a blob.Source for the file that the callback opens. This works only if the callback returns a
// regular *os.File positioned at offset 0.
func fileSource(open func() (io.ReadCloser, error)) (_ blob.Source, ok bool) {
	r, err := open()
	if err != nil {
		return blob.Source{}, false
	}
	defer r.Close()
	f, ok := r.(*os.File)
	if !ok {
		return blob.Source{}, false
	}
	info, err := f.Stat()
	if at, _ := f.Seek(0, io.SeekCurrent); err != nil || at != 0 || !info.Mode().IsRegular() {
		return blob.Source{}, false
	}
	return blob.Source{Size: info.Size(), Open: func() (blob.Content, error) {
		r, err := open()
		if err != nil {
			return nil, err
		}
		if f, ok := r.(*os.File); ok {
			return watchedFile{f, info}, nil
		}
		return nil, errors.Join(blob.ErrChanged, r.Close())
	}}, true
}

type packContent struct{ *bytes.Reader }

func (packContent) Close() error { return nil }

// packSource returns a blob.Source for the concatenation of files.
func packSource(dir fs.FS, files []File) blob.Source {
	var src blob.Source
	for _, f := range files {
		src.Size += f.Info.Size()
	}
	src.Open = func() (blob.Content, error) {
		b, sizes, err := readPack(dir, files)
		if err == nil && !slices.EqualFunc(files, sizes, func(f File, n uint64) bool {
			return uint64(f.Info.Size()) == n
		}) {
			err = blob.ErrChanged
		}
		return packContent{bytes.NewReader(b)}, err
	}
	return src
}

// readPack returns the concatenation of files and their actual sizes, which may differ from the listed sizes.
func readPack(dir fs.FS, files []File) (_ []byte, sizes []uint64, _ error) {
	var pack bytes.Buffer
	for _, x := range files {
		f, err := dir.Open(x.Path)
		if err != nil {
			return nil, nil, err
		}
		pack.Grow(int(x.Info.Size()) + bytes.MinRead)
		n, err := pack.ReadFrom(io.LimitReader(f, packSize+1))
		f.Close()
		if n > packSize {
			err = fmt.Errorf("%s grew while it was read", x.Path)
		}
		if err != nil {
			return nil, nil, err
		}
		sizes = append(sizes, uint64(n))
	}
	return pack.Bytes(), sizes, nil
}
