package sandbox

import (
	"cmp"
	"time"
)

// replaySlowdown is how much longer a replay may take than the run that was recorded: its machine may be
// slower.
const replaySlowdown = 10

// MayTake is how long the run may take.
func (s Spec) MayTake() time.Duration {
	wall := min(s.Limits.Wall, 1<<40)
	if s.Replay.Size > 0 {
		wall *= replaySlowdown
	}
	return time.Duration(wall) * time.Millisecond
}

// withDefaults fills what is zero.
func withDefaults(l Limits) Limits {
	l.Memory = cmp.Or(l.Memory, 4<<30)
	l.Wall = cmp.Or(l.Wall, 3_600_000)
	l.Output = cmp.Or(l.Output, 1<<30)
	return l
}
