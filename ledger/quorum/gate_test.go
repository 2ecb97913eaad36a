package quorum

import (
	"testing"

	"github.com/hashicorp/raft"
)

// TestCommitsWhatItKnows holds that a follower applies nothing that a request does not show to
// be the leader's, such as what an earlier leader left behind.
func TestCommitsWhatItKnows(t *testing.T) {
	entry := []*raft.Log{{Index: 6, Type: raft.LogNoop}}
	for name, tc := range map[string]struct {
		req  raft.AppendEntriesRequest
		want uint64
	}{
		"a heartbeat":          {},
		"no entry":             {raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 7}, 5},
		"an entry":             {raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 7, Entries: entry}, 6},
		"behind what is known": {raft.AppendEntriesRequest{PrevLogEntry: 5, LeaderCommitIndex: 3, Entries: entry}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			if err := (&validatingTransport{}).validate(raft.RPC{Command: &tc.req}); err != nil || tc.req.LeaderCommitIndex != tc.want {
				t.Errorf("commits up to %d, %v; want %d", tc.req.LeaderCommitIndex, err, tc.want)
			}
		})
	}
}
