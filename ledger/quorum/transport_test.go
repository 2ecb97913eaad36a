package quorum

import (
	"testing"

	"github.com/hashicorp/raft"
)

// TestCommitIndexIsCapped checks that a follower does not commit stale log entries left by an earlier leader. It may
// commit only the entries that an AppendEntries request confirms.
func TestCommitIndexIsCapped(t *testing.T) {
	entry := []*raft.Log{{Index: 6, Type: raft.LogNoop}}
	for name, tc := range map[string]struct {
		req  raft.AppendEntriesRequest
		want uint64
	}{
		"a heartbeat": {},
		"no entry":    {raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 7}, 5},
		"an entry": {
			raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 7, Entries: entry}, 6,
		},
		"commit index already lower": {
			raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 3, Entries: entry}, 3,
		},
	} {
		t.Run(name, func(t *testing.T) {
			if err := (&validatingTransport{}).validate(raft.RPC{Command: &tc.req}); err != nil ||
				tc.req.LeaderCommitIndex != tc.want {
				t.Errorf("commit index = %d, %v; want %d", tc.req.LeaderCommitIndex, err, tc.want)
			}
		})
	}
}

// Without data, a snapshot would advance the follower's raft index and leave its ledger behind.
func TestEmptySnapshotIsRejected(t *testing.T) {
	for size, valid := range map[int64]bool{0: false, 1: true} {
		err := (&validatingTransport{}).validate(raft.RPC{Command: &raft.InstallSnapshotRequest{Size: size}})
		if (err == nil) != valid {
			t.Errorf("snapshot of %d bytes: validate = %v", size, err)
		}
	}
}
