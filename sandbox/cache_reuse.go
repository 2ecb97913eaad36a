package sandbox

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"idlemesh/sandbox/internal/codecache"
)

// An edit of a kernel or a text gives a new module with the old machine code. A compiler therefore starts with the
// code that its tenant has used last, and wazero takes that if its hash of the module's code is the same.

// latestEntry returns the tenant's most recently used cache entry, or "".
func (c Config) latestEntry(tenant string) (path string) {
	entries, _ := os.ReadDir(c.tenantDir(tenant))
	var latest time.Time
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.ModTime().After(latest) {
			path, latest = filepath.Join(c.tenantDir(tenant), e.Name()), info.ModTime()
		}
	}
	return path
}

// machineCodeIn returns the relative paths of wazero's files in a compiler's directory.
func machineCodeIn(dir string) []string {
	paths, _ := fs.Glob(os.DirFS(dir), "*/*") // The pattern is valid.
	return paths
}

// offerCode links the machine code of an entry into a compiler's directory. The function that it returns removes that
// code again if the compiler has written its own.
func offerCode(entry, dir string) (withdraw func() error) {
	var offered []string
	if entry != "" && len(machineCodeIn(dir)) == 0 && codecache.IsSealed(entry) {
		for _, name := range machineCodeIn(entry) {
			to := filepath.Join(dir, name)
			if os.MkdirAll(filepath.Dir(to), 0o700) == nil && os.Link(filepath.Join(entry, name), to) == nil {
				offered = append(offered, to)
			}
		}
	}
	return func() (err error) {
		if len(machineCodeIn(dir)) > len(offered) {
			for _, path := range offered {
				err = errors.Join(err, os.Remove(path))
			}
		}
		return err
	}
}
