//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// finish waits for the job, and returns the number of ranks that got the right sum in every round.
func (p *runningPool) finish() (correct int) {
	for _, e := range until(p.t, p.c, p.job, wire.Ended) {
		if e.Kind == wire.Settled && e.Receipt.Value.ExitCode() == 0 {
			correct++
		}
	}
	return correct
}

func (p *runningPool) gatewayPercent() int64 { return 100 * p.gateway.Load() / p.all.Load() }

// Slow: It simulates a pool's traffic as QUIC packets.
func TestPoolChoosesItsHub(t *testing.T) {
	for name, tc := range map[string]struct {
		ranks, rounds       int
		delay               time.Duration
		partitioned, direct bool
	}{
		"near each other": {3, 100, 0, false, true},
		"no direct path":  {3, 5, 0, true, false},
		"too many ranks":  {wire.MaxHostedRanks + 1, 5, 0, false, false},
		"nearer gateway":  {3, 5, 80 * time.Millisecond, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPool(t, tc.ranks, tc.delay)
				p.partitioned.Store(tc.partitioned)
				p.submit(tc.rounds)
				correct := p.finish()
				share := p.gatewayPercent()
				if correct != tc.ranks || tc.direct && share >= 2 || !tc.direct && share < 90 {
					t.Errorf("%d ranks succeeded, and the gateway saw %d %% of the bytes", correct, share)
				}
			})
		})
	}
}

// Slow: It simulates a pool's traffic as QUIC packets.
func TestPoolSurvivesTheLossOfItsLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(t, 3, 0)
		p.submit(200)
		time.Sleep(5 * time.Second)
		p.partitioned.Store(true)
		time.Sleep(10 * time.Second)
		p.partitioned.Store(false)
		time.Sleep(25 * time.Second)
		p.all.Store(0)
		p.gateway.Store(0)
		if correct := p.finish(); correct != 3 || p.gatewayPercent() > 10 {
			t.Errorf("%d ranks succeeded; the gateway saw %d %% of the later bytes", correct, p.gatewayPercent())
		}
	})
}

// The other ranks must get an error and end by themselves, whether or not the lost node ran the hub.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestPoolLearnsOfALostNode(t *testing.T) {
	for rank := range uint32(2) {
		synctest.Test(t, func(t *testing.T) {
			p := newPool(t, 3, 0)
			p.submit(1_000_000)
			time.Sleep(5 * time.Second)
			for task, err := range p.c.Tasks(t.Context(), p.job) {
				must(t, err)
				if task.Shard == rank {
					p.m.Seller(task.Node).Cut(true)
				}
			}
			notified := 0
			for _, e := range until(t, p.c, p.job, wire.Ended) {
				if e.Kind == wire.Settled && e.Receipt.Value.ExitCode() == meshtest.ExitCallFailed {
					notified++
				}
			}
			if notified != 2 {
				t.Errorf("%d ranks were told of the loss of rank %d", notified, rank)
			}
		})
	}
}
