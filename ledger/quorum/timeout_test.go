package quorum_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/quorum"
)

// With a longer timeout, keepers commit entries and see each other over a round trip that exceeds the default timeout.
func TestDistantKeepers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // Delayed replies must drain after the keepers have stopped.
		c := newCluster(t, 3)
		c.rtt, c.timeout = 600*time.Millisecond, 3*time.Second
		a := c.start().author()
		for range 5 {
			mustAccept(t, c.append(a.next(1)))
		}
		c.checkConverged(5)
		for _, s := range c.leader().member.Members(t.Context()) {
			if !s.Up {
				t.Errorf("keeper %s is reported as down", s.ID.Short())
			}
		}
	})
}

func TestTimeoutsAreDerivedFromHeartbeat(t *testing.T) {
	for _, tc := range []struct{ set, raft, stall time.Duration }{
		{0, 300 * time.Millisecond, 5 * time.Second},
		{10 * time.Second, 10 * time.Second, 30 * time.Second},
	} {
		r, stall := quorum.Timeouts(quorum.Config{Heartbeat: tc.set})
		if r.HeartbeatTimeout != tc.raft || r.ElectionTimeout != tc.raft || r.LeaderLeaseTimeout != tc.raft ||
			stall != tc.stall {
			t.Errorf("Heartbeat %v: heartbeat %v, election %v, lease %v, stall %v; want three times %v and %v",
				tc.set, r.HeartbeatTimeout, r.ElectionTimeout, r.LeaderLeaseTimeout, stall, tc.raft, tc.stall)
		}
	}
}

func TestOpenRejectsShortTimeout(t *testing.T) {
	for _, d := range []time.Duration{-time.Second, time.Millisecond} {
		c := newCluster(t, 3)
		c.timeout = d
		if err := c.all[0].tryStart(); err == nil || !strings.Contains(err.Error(), "use at least 5ms") {
			t.Errorf("Heartbeat %v: Open = %v, want an error that names the minimum", d, err)
		}
	}
}
