//go:build slow

package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// A false receipt for an auditable task leads to a refund without any action by the tenant. The gateway challenges
// the receipt, the provider answers, and two of the three keepers replay the task. Challenging a valid receipt costs
// the challenger its deposit.
//
// Slow: It simulates the heartbeats of three keepers for the length of a dispute.
func TestDispute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		liar, honest := seller(10, 0), seller(20, 0)
		liar.Config.Workers.Start = inflatingWorker
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 3, Gateways: 1}, liar, honest)
		for _, k := range []*meshtest.Node{m.Gate, m.Keepers[0]} {
			k.Stop()
			k.Config.Auditor = true
			k.Start()
		}
		c := m.FundedClient()
		if _, err := c.Deposit(t.Context(), m.Gate.Key.ID(), record.Credit, "challenge deposit"); err != nil {
			t.Fatal(err)
		}
		lie := runUnchecked(t, m, c)
		if v, n := awaitVerdict(t, c, lie.Lease); v != record.Upheld || n != 2 {
			t.Errorf("false receipt: got %v by %d keepers, want upheld by 2", v, n)
		}
		checkBalances(t, m, c, 0, nil)
		if b, err := c.Balance(t.Context(), m.Gate.Key.ID()); err != nil || b.Free != record.Credit || b.Pending != 0 {
			t.Errorf("the gateway has %v, %v pending, %v", b.Free, b.Pending, err)
		}

		truth := runUnchecked(t, m, c)
		b, err := c.Balance(t.Context(), honest.Key.ID())
		if err != nil || b.Earned == 0 {
			t.Fatalf("the honest one has %v, %v", b.Earned, err)
		}
		challenge(t, c, truth.Lease)
		if v, n := awaitVerdict(t, c, truth.Lease); v != record.Dismissed || n != 2 {
			t.Errorf("valid receipt: got %v by %d keepers, want dismissed by 2", v, n)
		}
		checkBalances(t, m, c, b.Earned+record.Credit,
			map[*meshtest.Node]record.Amount{honest: b.Earned + record.Credit})
		m.Verify()
	})
}

// A tenant can choose which keepers may audit its job. Only those keepers replay and judge a challenged task, and the
// others cannot read the job's body.
//
// Slow: It simulates the heartbeats of three keepers for the length of a dispute.
func TestNamedAuditors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		honest := seller(10, 0)
		m := meshtest.NewQuorum(t, 3, honest)
		for _, k := range append([]*meshtest.Node{m.Gate}, m.Keepers...) {
			k.Stop()
			k.Config.Auditor = true
			k.Start()
		}
		named, other := m.Keepers[0], m.Keepers[1]
		c := m.FundedClient()
		r := runUnchecked(t, m, c, m.Gate.Key.ID(), named.Key.ID())
		challenge(t, c, r.Lease)
		if v, n := awaitVerdict(t, c, r.Lease); v != record.Dismissed || n != 2 {
			t.Errorf("%v by %d keepers", v, n)
		}
		for x, err := range c.Jobs(t.Context(), wire.JobsRequest{}) {
			if err != nil {
				t.Fatal(err)
			}
			for _, k := range []*meshtest.Node{named, other} {
				k.Stop() // stop the keeper, so that the test client can connect with the keeper's key
				if _, err := m.Client(k.Key).Body(t.Context(), x.Terms); (err == nil) != (k == named) {
					t.Errorf("reading the body as a keeper (named: %t): %v", k == named, err)
				}
				k.Start()
			}
		}
	})
}

// A challenge is dismissed if the keepers cannot download the job's body and module from the challenger's gateway.
//
// Slow: It simulates the heartbeats of three keepers for the length of a dispute.
func TestChallengeWithoutEvidenceIsDismissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		honest := seller(10, 0)
		m := meshtest.NewQuorum(t, 3, honest)
		c := m.FundedClient()
		r := runUnchecked(t, m, c)
		challenge(t, c, r.Lease)
		for answered := false; !answered; time.Sleep(10 * time.Second) {
			for range c.Query(t.Context(), wire.QueryRequest{Lease: r.Lease, Kind: record.TypeAnswer}) {
				answered = true
			}
		}
		all := append([]*meshtest.Node{m.Gate, honest}, m.Keepers...)
		for _, n := range all {
			n.Stop()
		}
		time.Sleep(25 * time.Hour)
		for i, k := range m.Keepers {
			k.Config.Auditor = i < 2
			k.Start()
		}
		if v, n := awaitVerdict(t, c, r.Lease); v != record.Dismissed || n != 2 {
			t.Errorf("got %v by %d keepers, want dismissed by 2", v, n)
		}
	})
}

// The reliability helper returns a gateway's reliability score for a provider. It first waits for the provider's
// advert to reach that gateway.
func reliability(t *testing.T, m *meshtest.Mesh, gateway, of *meshtest.Node) uint32 {
	t.Helper()
	c := m.ClientOf(gateway)
	for range 60 {
		for n, err := range c.Nodes(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			if n.ID == of.Key.ID() {
				return n.Q
			}
		}
		time.Sleep(time.Second)
	}
	t.Fatal("the provider does not advertise")
	return 0
}

// When a provider loses a dispute, every gateway lowers the provider's reliability score. The lower score survives a
// gateway restart.
//
// Slow: It simulates minutes of heartbeats among three keepers.
func TestReputation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		liar := seller(10, 0)
		liar.Config.Workers.Start = inflatingWorker
		m := meshtest.NewGateways(t, 2, liar)
		other := m.Keepers[0]
		c := m.FundedClient()
		r := runUnchecked(t, m, c)
		time.Sleep(5 * time.Second) // let the other gateway's keeper replicate all entries
		// The restart also makes the other gateway rebuild its scores from the ledger.
		for _, k := range m.Keepers {
			k.Stop()
			k.Config.Auditor = true
			k.Start()
		}
		before := reliability(t, m, m.Gate, liar)
		if q := reliability(t, m, other, liar); q != before || q == 0 {
			t.Errorf("before %d at one gateway, %d at the other", before, q)
		}
		challenge(t, c, r.Lease)
		if v, _ := awaitVerdict(t, c, r.Lease); v != record.Upheld {
			t.Fatal(v)
		}
		time.Sleep(2 * time.Minute)
		after := reliability(t, m, m.Gate, liar)
		if after >= before/10 || reliability(t, m, other, liar) != after {
			t.Errorf("%d before, %d after; %d at the other gateway", before, after, reliability(t, m, other, liar))
		}
		m.Gate.Stop()
		m.Gate.Start()
		if q := reliability(t, m, m.Gate, liar); q != after {
			t.Errorf("%d after a restart, %d before it", q, after)
		}
	})
}

// runUnchecked runs a task whose payout no check makes final. The given keepers may audit it, and none means all.
func runUnchecked(t *testing.T, m *meshtest.Mesh, c *client.Client, auditors ...record.NodeID) record.Receipt {
	t.Helper()
	r := steps(2)
	r.Audit, r.Auditors, r.Retention = record.AuditAny, auditors, time.Hour
	in := orFatal(c.Send(t.Context(), prepareWithMode(t, m, c, r, record.Unchecked)))(t)
	return first(until(t, c, in.Job, wire.Ended), wire.Settled).Receipt.Value
}

// The gateway answers for a provider that is away, and serves the evidence beyond the job's retention.
//
// Slow: its simulation of a whole mesh takes about a second or more.
func TestChallengeIsDecidedWithoutTheProvider(t *testing.T) {
	for name, tc := range map[string]struct {
		lies, gatewayAnswers bool
		want                 record.Verdict
	}{
		"honest":     {false, true, record.Dismissed},
		"false bill": {true, true, record.Upheld},
		"no answer":  {false, false, record.Undecided},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				away := seller(10, 0)
				if tc.lies {
					away.Config.Workers.Start = inflatingWorker
				}
				m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Separate: true}, away)
				c := m.FundedClient()
				r := runUnchecked(t, m, c)
				away.Stop()
				challenge(t, c, r.Lease)
				if tc.gatewayAnswers {
					time.Sleep(2 * time.Minute)
				}
				for _, n := range m.Members() {
					n.Stop()
				}
				time.Sleep(12 * time.Hour)
				for _, n := range m.Members() {
					n.Config.Auditor = n.Config.Keeper
					n.Start()
				}
				if v, _ := awaitVerdict(t, c, r.Lease); v != tc.want {
					t.Errorf("got %v, want %v", v, tc.want)
				}
				m.Verify()
			})
		})
	}
}
