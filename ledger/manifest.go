package ledger

import (
	"errors"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// SyncManifestFS wraps fs for Pebble so that the directory is synced as soon as a new MANIFEST is created. Pebble
// itself syncs the directory only after it has written the new marker file and removed the old one, so a crash could
// leave a marker that points to a missing MANIFEST.
func SyncManifestFS(fs vfs.FS) vfs.FS { return manifestSyncFS{fs} }

type manifestSyncFS struct{ vfs.FS }

// Create implements vfs.FS.
func (n manifestSyncFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := n.FS.Create(name, c)
	if err != nil || !strings.HasPrefix(filepath.Base(name), "MANIFEST-") {
		return f, err
	}
	if err := syncDir(n.FS, n.PathDir(name)); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Unwrap implements vfs.FS.
func (n manifestSyncFS) Unwrap() vfs.FS { return n.FS }
