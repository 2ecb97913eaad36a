// Package atomicfile writes files atomically, so that a crash never leaves a partial file. Its functions are safe for
// concurrent use.
package atomicfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"time"
)

// WriteFile atomically replaces the file at path with b. The file is readable only by its owner.
func WriteFile(path string, b []byte) error {
	return Write(path, func(w io.Writer) error {
		_, err := w.Write(b)
		return err
	})
}

// Write is like WriteFile for contents that a function writes. The old file stays if the function fails.
func Write(path string, write func(io.Writer) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(write(f), f.Sync(), f.Close()); err != nil {
		return err
	}
	return rename(f.Name(), path)
}

// rename retries for a second on Windows, where a file cannot be replaced while any process, such as another command or
// a virus scanner, is reading it.
func rename(from, to string) error {
	err := os.Rename(from, to)
	for i := 0; i < 100 && err != nil && runtime.GOOS == "windows"; i++ {
		time.Sleep(10 * time.Millisecond)
		err = os.Rename(from, to)
	}
	return err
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
