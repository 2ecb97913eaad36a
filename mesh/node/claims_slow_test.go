//go:build slow

package node_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// Slow: It simulates six minutes of device challenges.
func TestHonestNodeIsNeverRefuted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idle, starved, paused := realSeller(), realSeller(), realSeller()
		m := claimsMesh(t, idle, starved, paused)
		for _, n := range m.Sellers {
			benchmarked(t, n)
		}
		c := m.FundedClient()
		orFatal(wire.Call(t.Context(), m.Endpoint(paused.Key), paused.Key.ID(), wire.Wish,
			wire.WishRequest{Wish: uint8(policy.Pause)}))(t)
		until(t, c, submit(t, c, steps(1)), wire.Settled)
		if len(badgesOf(t, c).Standing(idle.Key.ID(), 0).Tests) > 0 {
			t.Error("a challenge preceded the first job")
		}
		var lag atomic.Int64
		lag.Store(int64(1400 * time.Millisecond))
		slow := starved.Addr().String()
		m.Latency(func(p meshtest.Packet) time.Duration {
			if p.To.String() == slow || p.From.String() == slow {
				return time.Duration(lag.Load())
			}
			return 5 * time.Millisecond
		})
		time.Sleep(6 * time.Minute)
		lag.Store(int64(5 * time.Millisecond))
		for e, err := range c.Entries(t.Context(), wire.QueryRequest{Kind: record.TypeObservation}) {
			must(t, err)
			for _, x := range e.Value.Observation.Tests {
				if x.Status != record.Consistent || x.Node == paused.Key.ID() {
					t.Errorf("result %+v", x)
				}
			}
		}
		book := badgesOf(t, c)
		full, lowered := book.Test(idle.Key.ID(), 0, record.ClaimSpeed),
			book.Test(starved.Key.ID(), 0, record.ClaimSpeed)
		if full.Claimed != 10 || lowered.Claimed == 0 || lowered.Claimed >= 10 {
			t.Errorf("the idle node has %+v and the starved one %+v, want its speed lowered", full, lowered)
		}
		m.Verify()
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestLiarsAreRefuted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := claimsMesh(t)
		slow := startLiar(t, m, meshtest.Liar{Speed: 10, VRAM: 1 << 30, Lag: 5 * time.Second})
		lazy := startLiar(t, m, meshtest.Liar{Speed: 10, VRAM: 1 << 30, Guesses: true})
		small := startLiar(t, m, meshtest.Liar{Speed: 10, VRAM: 4 << 30, Guesses: true})
		evasive := startLiar(t, m, meshtest.Liar{Speed: 10, VRAM: 4 << 30, Evades: true})
		c, large := m.FundedClient(), needing(record.Needs{VRAM: 2 << 30})
		job := submit(t, c, large)
		time.Sleep(10 * time.Second)
		if why := whyNot(t, c, small, large); why != refuted || whyNot(t, c, small, steps(1)) != "" {
			t.Errorf("false memory: %q for a large job, and %q for a small one", why, whyNot(t, c, small, steps(1)))
		}
		time.Sleep(5 * time.Minute)
		book := badgesOf(t, c)
		for name, id := range map[string]record.NodeID{"slow": slow, "lazy": lazy} {
			if got := book.Test(id, 0, record.ClaimSpeed); got.Status != record.Refuted ||
				whyNot(t, c, id, steps(1)) != refuted {
				t.Errorf("the %s node has %+v, and %q", name, got, whyNot(t, c, id, steps(1)))
			}
		}
		for _, r := range []client.Request{large, needing(record.Needs{Model: meshtest.LiarModel})} {
			if why := whyNot(t, c, evasive, r); !strings.Contains(why, "waiting for a test") {
				t.Errorf("the evasive node: %q", why)
			}
		}
		for range c.Entries(t.Context(), wire.QueryRequest{Job: job, Kind: record.TypeLease}) {
			t.Error("the large job was leased")
		}
		m.Verify()
	})
}

// Slow: its simulation of a whole mesh takes about a second or more.
func TestUptimeIsReportedAndRewarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(record.UptimePeriod.Duration() - 25*time.Minute) // Virtual time starts with a period.
		steady, brief := seller(1, 0), seller(900, 0)
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Params: func(p *record.Params) {
			p.Fee, p.Badges.UptimeShare = 500_000, 500_000
		}}, steady, brief)
		c, r := m.FundedClient(), steps(5)
		r.Audit = record.AuditNone // A check would use up the fee.
		paid := first(until(t, c, submit(t, c, r), wire.Settled), wire.Settled).Price
		time.Sleep(5 * time.Minute)
		brief.Stop()
		m.Gate.Stop()
		m.Gate.Start()
		time.Sleep(22 * time.Minute)
		var got []record.Uptime
		for e, err := range c.Entries(t.Context(), wire.QueryRequest{Kind: record.TypeObservation}) {
			must(t, err)
			got = append(got, e.Value.Observation.Uptime...)
		}
		if len(got) != 1 || got[0].Node != steady.Key.ID() || got[0].Longest() != 24 {
			t.Fatalf("uptime %+v, want 24 minutes of the steady node", got)
		}
		var reward record.Amount
		for row, err := range c.Query(t.Context(), wire.QueryRequest{Kind: record.TypeUptimeReward,
			Account: steady.Key.ID()}) {
			must(t, err)
			reward += row.Moves[0].Credit
		}
		if want := paid / 4 * 24 / 360; reward == 0 || reward != want {
			t.Errorf("reward %v after a payment of %v, want %v", reward, paid, want)
		}
		m.Verify()
	})
}

// Rent is proportional to speed, so a forged benchmark could otherwise drain the budget of an idle service.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestRentCountsOnlyTestedSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rentOfService := untestedRent(t)
		untested := rentOfService(time.Hour)
		time.Sleep(4 * time.Minute) // The first service must not keep the device from being tested.
		if tested := rentOfService(time.Hour); untested != 2500 || tested != 250_000 {
			t.Errorf("the rent is %d before the test and %d after it, want 2500 and 250000", untested, tested)
		}
	})
}

// Slow: it simulates a whole mesh.
func TestLongServicePaysFullRentOnANewDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rentOfService, begin := untestedRent(t), time.Now()
		if rent := rentOfService(700 * time.Hour); rent != 250_000 {
			t.Errorf("the rent is %d, want 250000", rent)
		}
		if waited := time.Since(begin); waited > time.Minute { // The clock is simulated.
			t.Errorf("the service waited %v for a scheduled test instead of starting one", waited)
		}
	})
}
