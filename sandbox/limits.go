package sandbox

import (
	"cmp"
	"time"

	"idlemesh/sandbox/snapshot"
)

// replaySlowdown multiplies the time limit of a replay, which may run on a slower machine than the recording did.
const replaySlowdown = 10

// Timeout returns the wall-time limit of the run.
func (s Spec) Timeout() time.Duration {
	wall := min(s.Limits.Wall, 1<<40)
	if s.Replay.Size > 0 {
		wall *= replaySlowdown
	}
	return time.Duration(wall) * time.Millisecond
}

// SnapshotLimit returns the size in bytes of the largest snapshot that the run may write.
func (s Spec) SnapshotLimit() uint64 { return max(s.MaxSnapshot, snapshot.Max) }

// withDefaults replaces zero limits with their defaults.
func withDefaults(l Limits) Limits {
	l.Memory = cmp.Or(l.Memory, 4<<30)
	l.Wall = cmp.Or(l.Wall, 3_600_000)
	l.Output = cmp.Or(l.Output, 1<<30)
	return l
}
