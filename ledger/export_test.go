package ledger

import "github.com/cockroachdb/pebble/v2/vfs"

// FilesOf returns the file system that l uses.
func FilesOf(l *Ledger) vfs.FS { return l.cfg.FS }
