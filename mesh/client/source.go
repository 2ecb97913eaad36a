package client

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"idlemesh/mesh/blob"
)

// A file is a member of an input directory, with its metadata at the time of listing.
type file struct {
	path string
	info fs.FileInfo
}

// The fingerprint function returns a string that changes whenever the file's content changes, or "" if that cannot be
// guaranteed. It returns "" for a file that was just written, because another write within the same clock tick would
// leave the timestamps unchanged. The string includes the inode and ctime, because different files from a
// reproducible archive can have the same size and mtime.
func fingerprint(path string, i fs.FileInfo) string {
	inode, changed := identify(i)
	tick := 20 * time.Millisecond
	if i.ModTime().Nanosecond() == 0 && changed.Nanosecond() == 0 {
		tick = 2 * time.Second // timestamp resolution of FAT
	}
	abs, err := filepath.Abs(path)
	if err != nil || inode == "" || time.Since(changed).Abs() < tick {
		return ""
	}
	return fmt.Sprintf("%q %d %d %d %s\n", abs, i.Size(), i.ModTime().UnixNano(), changed.UnixNano(), inode)
}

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
	return blob.Source{Size: info.Size(), Stamp: fingerprint(f.Name(), info), Open: func() (blob.Content, error) {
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
func packSource(dir fs.FS, files []file) blob.Source {
	src := blob.Source{Stamp: packFingerprint(dir, files)}
	for _, f := range files {
		src.Size += f.info.Size()
	}
	src.Open = func() (blob.Content, error) {
		b, sizes, err := readPack(dir, files)
		if err == nil && !slices.EqualFunc(files, sizes, func(f file, n uint64) bool {
			return uint64(f.info.Size()) == n
		}) {
			err = blob.ErrChanged
		}
		return packContent{bytes.NewReader(b)}, err
	}
	return src
}

func packFingerprint(dir fs.FS, files []file) string {
	top, err := dir.Open(".")
	if err != nil {
		return ""
	}
	defer top.Close()
	root, ok := top.(*os.File)
	if !ok {
		return ""
	}
	var all strings.Builder
	for _, f := range files {
		stamp := fingerprint(filepath.Join(root.Name(), f.path), f.info)
		if stamp == "" {
			return ""
		}
		all.WriteString(stamp)
	}
	return all.String()
}

// readPack returns the concatenation of files and their actual sizes, which may differ from the listed sizes.
func readPack(dir fs.FS, files []file) (_ []byte, sizes []uint64, _ error) {
	var pack bytes.Buffer
	for _, x := range files {
		f, err := dir.Open(x.path)
		if err != nil {
			return nil, nil, err
		}
		pack.Grow(int(x.info.Size()) + bytes.MinRead)
		n, err := pack.ReadFrom(io.LimitReader(f, packSize+1))
		f.Close()
		if n > packSize {
			err = fmt.Errorf("%s grew while it was read", x.path)
		}
		if err != nil {
			return nil, nil, err
		}
		sizes = append(sizes, uint64(n))
	}
	return pack.Bytes(), sizes, nil
}
