// Package durable writes files atomically, so that a crash never leaves a partial file. Its functions are safe for
// concurrent use.
package durable

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
)

// WriteFile atomically replaces the file at path with b. The file is readable only by its owner.
func WriteFile(path string, b []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.Write(b)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// SyncDir flushes a directory, so that its entries survive a power failure.
func SyncDir(dir string) error {
	if runtime.GOOS == "windows" { // Windows cannot sync a directory
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
