package quorum

import (
	"log/slog"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// Compact takes a raft snapshot immediately, which truncates the raft log to the last Config.Trailing batches.
func (m *Member) Compact() error { return m.running().Snapshot().Error() }

// Index returns the raft index of the latest snapshot, or zero if there is none.
func (m *Member) Index() uint64 { return m.snaps.index() }

// Snapshots returns the snapshot store that raft uses.
func (m *Member) Snapshots() raft.SnapshotStore { return m.snaps }

// RaftLogger returns the logger through which raft writes to log.
func RaftLogger(log *slog.Logger) hclog.Logger { return logger(log) }

// Timeouts returns the raft configuration and the stall timeout that follow from c.
func Timeouts(c Config) (*raft.Config, time.Duration) {
	m := &Member{cfg: c.withDefaults()}
	return m.raftConfig(), m.cfg.Stall
}
