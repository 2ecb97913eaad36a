package ledger

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger/tree"
)

// Deprecated: Use [ErrAlreadyApplied].
var ErrPlaced = ErrAlreadyApplied

// Deprecated: Use [Ledger.UnsignedHead].
func (l *Ledger) Bare() tree.Head { return l.UnsignedHead() }

// Deprecated: Use [Ledger.ApplyAt].
func (l *Ledger) Place(c Checked, at Position) ([]Outcome, error) { return l.ApplyAt(c, at) }

// Deprecated: Use [Ledger.RaftIndex].
func (l *Ledger) Mark() uint64 { return l.RaftIndex() }

// Deprecated: Use [SyncManifestFS].
func Named(fs vfs.FS) vfs.FS { return SyncManifestFS(fs) }

// Deprecated: Use [Position].
type Place = Position
