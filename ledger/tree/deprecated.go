package tree

import "golang.org/x/mod/sumdb/tlog"

// Deprecated: Use [CompactRange].
type Edge = CompactRange

// Deprecated: Use [ErrNeedsQuorum].
var ErrAlone = ErrNeedsQuorum

// Deprecated: Use [ReadCompactRange].
func ReadEdge(size uint64, r tlog.HashReader) (CompactRange, error) { return ReadCompactRange(size, r) }
