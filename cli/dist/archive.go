package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
)

type file struct {
	path string // slash-separated
	mode fs.FileMode
	data []byte
}

func (f file) write(dir string) error {
	name := filepath.Join(dir, f.path)
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	return os.WriteFile(name, f.data, f.mode)
}

// readFiles reads the files in dir that match the pattern, and adds the given destination prefix to their paths. It
// fails if no file matches.
func readFiles(dir, pattern, to string) (all []file, err error) {
	names, _ := fs.Glob(os.DirFS(dir), pattern)
	if len(names) == 0 {
		return nil, fmt.Errorf("directory %s has no files that match %s", dir, pattern)
	}
	for _, name := range names {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		all = append(all, file{path.Join(to, name), 0o644, data})
	}
	return all, nil
}

func withPrefix(dir string, files []file) (moved []file) {
	for _, f := range files {
		moved = append(moved, file{path.Join(dir, f.path), f.mode, f.data})
	}
	return moved
}

// The tarball method returns the bundle as a tar.gz file. The archive has no directory entries, so that unpacking it
// into ~/.local does not change the permissions of existing directories.
func (b bundle) tarball() ([]byte, error) { return b.tar(nil, withPrefix(b.target.name(), b.files)) }

// tar returns a gzip-compressed tar archive.
func (b bundle) tar(dirs []tar.Header, files []file) (_ []byte, err error) {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	w := tar.NewWriter(z)
	for _, h := range dirs {
		h.Typeflag, h.ModTime = tar.TypeDir, b.time
		err = errors.Join(err, w.WriteHeader(&h))
	}
	for _, f := range files {
		if err := w.WriteHeader(&tar.Header{
			Name: f.path, Mode: int64(f.mode), Size: int64(len(f.data)), ModTime: b.time,
		}); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.data); err != nil {
			return nil, err
		}
	}
	err = errors.Join(err, w.Close(), z.Close())
	return packed.Bytes(), err
}

func (b bundle) zip() ([]byte, error) { return b.zipOf(withPrefix(b.target.name(), b.files)) }

func (b bundle) zipOf(files []file) ([]byte, error) {
	var packed bytes.Buffer
	z := zip.NewWriter(&packed)
	for _, f := range files {
		header := &zip.FileHeader{Name: f.path, Method: zip.Deflate, Modified: b.time}
		header.SetMode(f.mode)
		w, err := z.CreateHeader(header)
		if err != nil {
			return nil, err
		}
		if _, err := w.Write(f.data); err != nil {
			return nil, err
		}
	}
	err := z.Close()
	return packed.Bytes(), err
}
