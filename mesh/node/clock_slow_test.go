//go:build slow

package node_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
)

// TestClockJumpDisturbsNoJob makes one node's clock jump while a job runs. The node must name the fault until it is
// undone.
//
// Slow: It runs a mesh for each jump.
func TestClockJumpDisturbsNoJob(t *testing.T) {
	for _, keepers := range []int{1, 3} {
		for _, role := range []string{"gateway", "provider"} {
			for _, jump := range []time.Duration{48 * time.Hour, -48 * time.Hour} {
				t.Run(fmt.Sprint(keepers, role, jump), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						m := meshtest.NewQuorum(t, keepers, seller(10, 0))
						victim := map[string]*meshtest.Node{"gateway": m.Gate, "provider": m.Sellers[0]}[role]
						offset := withOffset(0, victim)
						c := m.FundedClient()
						time.Sleep(15 * time.Second)
						running := submit(t, c, steps(10))
						time.Sleep(2 * time.Second)
						offset.Store(int64(jump))
						checkFinishes(t, c, running)
						checkFinishes(t, c, submit(t, c, steps(1)))
						if p := clockProblem(victim); !strings.Contains(p, "48 h 0 min") && !strings.Contains(p, "47 h 59 min") {
							t.Errorf("the node's problem is %q", p)
						}
						offset.Store(0)
						time.Sleep(5 * time.Second)
						if len(victim.Problems()) > 0 {
							t.Errorf("problems remain: %v", victim.Problems())
						}
						m.Verify()
					})
				})
			}
		}
	}
}

// TestLedgerTimeIsCorrected lets every node write and trade in the future, as if they shared a wrong time server. Jobs
// must run again soon after the clocks are set right.
//
// Slow: It runs a mesh for each wrong time.
func TestLedgerTimeIsCorrected(t *testing.T) {
	for _, keepers := range []int{1, 3} {
		for _, wrong := range []time.Duration{time.Hour, 3650 * 24 * time.Hour} {
			t.Run(fmt.Sprint(keepers, wrong), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					m := meshtest.NewQuorum(t, keepers, seller(10, 0))
					c := m.FundedClient()
					offset := withOffset(wrong, append(m.Members(), m.Sellers...)...)
					time.Sleep(15 * time.Second)
					orFatal(c.Deposit(t.Context(), c.ID(), 1, "in the future"))(t)
					offset.Store(0)
					time.Sleep(30 * time.Second)
					checkFinishes(t, c, submit(t, c, steps(1)))
					if len(m.Gate.Problems()) > 0 {
						t.Errorf("problems remain: %v", m.Gate.Problems())
					}
					m.Verify()
				})
			})
		}
	}
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestMemberThatStartsWithAWrongClockUsesTheKeepersTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewQuorum(t, 3, seller(10, 0))
		c := m.FundedClient()
		running := submit(t, c, steps(20))
		time.Sleep(2 * time.Second)
		withOffset(365*24*time.Hour, m.Gate)
		checkFinishes(t, c, running)
		if clockProblem(m.Gate) == "" || m.Gate.Health() != nil {
			t.Errorf("problems: %v", m.Gate.Problems())
		}
	})
}
