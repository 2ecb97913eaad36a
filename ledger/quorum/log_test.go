package quorum_test

import (
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"idlemesh/ledger/quorum"
)

// A raftLines collects raft's log lines at the levels that a node prints.
type raftLines struct {
	mu    sync.Mutex
	lines []string
}

func (r *raftLines) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(r, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func (r *raftLines) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if strings.Contains(string(p), `msg="raft: `) {
		r.lines = append(r.lines, string(p))
	}
	return len(p), nil
}

// take returns the lines since the previous call.
func (r *raftLines) take() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	lines := r.lines
	r.lines = nil
	return lines
}

func containing(lines []string, parts ...string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool {
		return slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(line, p) })
	})
}

func TestDeadKeeperIsLoggedWithoutFlooding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log raftLines
		c := newCluster(t, 3)
		c.log = log.logger()
		mustAccept(t, c.start().append(c.author().next(1)))
		c.checkConverged(1)
		if lines := log.take(); len(containing(lines, "level=INFO")) != len(lines) {
			t.Errorf("a healthy start logged warnings:\n%s", lines)
		}
		dead := c.other(c.leader())
		dead.shutdown()
		time.Sleep(2 * time.Minute)
		lines := log.take()
		if len(containing(lines, "level=WARN", "peer="+dead.id.Short(), "no path to peer")) == 0 {
			t.Errorf("no warning names the dead keeper and the cause:\n%s", lines)
		}
		if len(lines) > 12 || len(containing(lines, "level=ERROR")) > 0 {
			t.Errorf("got %d lines, want at most 12 and no errors:\n%s", len(lines), lines)
		}
	})
}

func TestRaftLogLevels(t *testing.T) {
	var log raftLines
	l := quorum.RaftLogger(log.logger())
	peer := raft.ServerID(public(newKey(1)).ID().String() + ".1")
	for _, tc := range []struct {
		log  func(string, ...any)
		msg  string
		args []any
		want string // empty if a node does not print the message
	}{
		{l.Error, "failed to append to logs", []any{"error", errors.New("disk full")}, "ERROR"},
		{l.Error, "failed to install snapshot", []any{"peer", peer, "error", errors.New("timeout")}, "WARN"},
		{l.Error, "failed to decode incoming command", []any{"error", errors.New("reset")}, ""},
		{l.Error, "failed to get log", []any{"index", 7, "error", raft.ErrLogNotFound}, ""},
		{l.Error, "failed to heartbeat to", []any{"peer", peer, "error", net.ErrClosed}, ""},
		{l.Warn, "failed to contact quorum of nodes, stepping down", nil, "WARN"},
		{l.Warn, "rejecting vote request since we have a leader", []any{"from", peer}, ""},
		{l.Info, "entering follower state", nil, ""},
	} {
		tc.log(tc.msg, tc.args...)
		lines := log.take()
		if tc.want == "" && len(lines) > 0 || tc.want != "" && len(containing(lines, "level="+tc.want)) != 1 {
			t.Errorf("%s: got %q, want level %q", tc.msg, lines, tc.want)
		}
	}
}

func TestRepeatedRaftMessagesBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log raftLines
		l := quorum.RaftLogger(log.logger())
		fail := func(keeper byte) {
			l.Error("failed to heartbeat to", "peer", raft.ServerAddress(public(newKey(keeper)).ID().String()+".1"))
		}
		var minutes []int
		for second := range 3600 {
			fail(1)
			if lines := log.take(); len(lines) > 0 {
				minutes = append(minutes, second/60)
				if second == 60 && len(containing(lines, "suppressed=59")) != 1 {
					t.Errorf("got %q, want a count of 59 suppressed lines", lines)
				}
			}
			time.Sleep(time.Second)
		}
		if want := []int{0, 1, 3, 7, 15, 30, 45}; !slices.Equal(minutes, want) {
			t.Errorf("logged in minutes %v, want %v", minutes, want)
		}
		time.Sleep(time.Minute / 2)
		fail(1)
		log.take()
		fail(2)
		if len(log.take()) != 1 {
			t.Error("one keeper's failure hid another's")
		}
		time.Sleep(2 * time.Minute)
		fail(1)
		if len(log.take()) != 1 {
			t.Error("a new outage was not logged at once")
		}
	})
}
