// Package sharedcode lets the pools of tests share machine code, so that a guest is compiled once for all test homes.
//
// It shares only the files of wazero's cache, whose names depend on the rewritten module, the compiler and the CPU. The
// rewriter therefore always runs, and stale code cannot hide a change to it. Processes may use an entry concurrently.
package sharedcode

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// Variable is the environment variable that names the shared directory. A real node must not set it, because all
// tenants share that directory, and erasing a tenant's data leaves it alone.
const Variable = "IDLEMESH_TEST_CODE_CACHE"

// MaxSize is the size in bytes to which a pool prunes the shared directory.
const MaxSize = 2 << 30

// machineCodeFiles matches the files of wazero's cache.
const machineCodeFiles = "wazero-*/*"

// An Entry holds the machine code of the modules of one size.
type Entry struct {
	// Root is the shared directory. Its entries are two levels deep, like those of a pool's own cache.
	Root string
	dir  string
}

// Enabled reports whether this process shares code, as it does only in tests.
func Enabled() bool { return filepath.IsAbs(os.Getenv(Variable)) }

// Find returns the entry of a module, or false if this process shares no code. The key is the module's size, because
// each tenant encrypts a module into a blob with another name. Modules of equal size have separate files in one entry.
func Find(size int64) (Entry, bool) {
	root := os.Getenv(Variable)
	return Entry{Root: root, dir: filepath.Join(root, "modules", fmt.Sprint(size))}, Enabled()
}

// Load copies the machine code, if there is any, into a compiler's directory.
func (e Entry) Load(dir string) error { return copyMachineCode(e.dir, dir) }

// Store adds the machine code in a compiler's directory, and marks the entry as recently used.
func (e Entry) Store(dir string) error {
	if err := copyMachineCode(dir, e.dir); err != nil {
		return err
	}
	now := time.Now()
	return os.Chtimes(e.dir, now, now)
}

// copyMachineCode copies the files that the target lacks. It makes no hard links, because tests damage their homes.
func copyMachineCode(source, target string) error {
	names, err := fs.Glob(os.DirFS(source), machineCodeFiles)
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(target, name)); err == nil {
			continue
		}
		code, err := os.ReadFile(filepath.Join(source, name))
		if err != nil {
			return err
		}
		if err := writeWhole(target, name, code); err != nil {
			return err
		}
	}
	return nil
}

// writeWhole writes a file below dir, such that no other process sees a part of it.
func writeWhole(dir, name string, data []byte) error {
	path := filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	partial, err := os.CreateTemp(dir, "partial")
	if err != nil {
		return err
	}
	defer os.Remove(partial.Name())
	_, err = partial.Write(data)
	if err := errors.Join(err, partial.Close()); err != nil {
		return err
	}
	return os.Rename(partial.Name(), path)
}
