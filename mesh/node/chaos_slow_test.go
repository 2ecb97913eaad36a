//go:build slow

package node_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// TestChaos randomly disconnects, kills and restarts nodes while sharded jobs run. Afterwards every job must have
// ended, each shard must have been paid once, and all balances must add up. Set IDLEMESH_STORMS to the number of
// random seeds to try.
//
// Slow: This campaign injects 40 random faults for each seed.
func TestChaos(t *testing.T) {
	storms, err := strconv.Atoi(os.Getenv("IDLEMESH_STORMS"))
	if err != nil {
		storms = 2
		if testing.Short() {
			storms = 1
		}
	}
	for seed := range storms {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runChaos(t, rand.New(rand.NewPCG(uint64(seed), 1))) })
		})
	}
}

func runChaos(t *testing.T, rng *rand.Rand) {
	m := meshtest.New(t, seller(10, 0), seller(20, 20*time.Millisecond), seller(30, 50*time.Millisecond), seller(40, 0))
	c := m.FundedClient()
	var jobs []record.Ref
	for i := range 4 {
		r := steps(5 + 10*i)
		r.Shards, r.Retries, r.MaxTotal = 3, 100, 500*record.Credit
		jobs = append(jobs, submit(t, c, r))
	}
	for range 40 {
		time.Sleep(time.Duration(rng.IntN(6000)) * time.Millisecond)
		injectFault(m, rng)
	}
	m.Gate.Cut(false)
	for _, s := range m.Sellers {
		s.Cut(false)
	}
	c = m.Client(m.Tenant)
	earned := map[*meshtest.Node]record.Amount{}
	var paid record.Amount
	for _, job := range jobs {
		p := awaitEarnings(t, c, job)
		for id, x := range p {
			earned[m.Seller(id)] += x
			paid += x
		}
	}
	checkBalances(t, m, c, paid, earned)
	m.Verify()
}

// injectFault disconnects, reconnects, restarts or crashes one random node.
func injectFault(m *meshtest.Mesh, rng *rand.Rand) {
	n := m.Gate
	if i := rng.IntN(len(m.Sellers) + 2); i < len(m.Sellers) {
		n = m.Sellers[i]
	}
	switch rng.IntN(4) {
	case 0:
		n.Cut(true)
	case 1:
		n.Cut(false)
	case 2: // graceful restart
		n.Stop()
		n.Start()
	case 3: // crash and restart
		n.Cut(true)
		n.Stop()
		n.Cut(false)
		time.Sleep(time.Duration(rng.IntN(20_000)) * time.Millisecond)
		n.Start()
	}
}

// awaitEarnings waits for a job to end and returns each provider's earnings from it, according to the ledger.
func awaitEarnings(t *testing.T, c *client.Client, job record.Ref) map[record.NodeID]record.Amount {
	t.Helper()
	shards := map[uint32]int{}
	all := until(t, c, job, wire.Ended)
	for _, e := range all {
		if e.Kind == wire.Settled && e.Receipt.Value.End.Paid() {
			shards[e.Shard]++
		}
	}
	ended := first(all, wire.Ended)
	if first(all, wire.Leased).Attempt == 0 && ended.Reason == record.Expired {
		return nil // the job expired without running, because the restarted gateway could reach no provider
	}
	if ended.Reason != record.Finished || shards[0] != 1 || shards[1] != 1 || shards[2] != 1 {
		t.Errorf("%s ended with %v, %+v, its shards were paid %v times", job.JobID(), ended.Reason, ended.Err, shards)
	}
	return earnings(t, c, job)
}

// The earnings helper returns how much each provider was paid for a job. Vouchers are cumulative, so only the last
// voucher of each lease is counted.
func earnings(t *testing.T, c *client.Client, job record.Ref) map[record.NodeID]record.Amount {
	t.Helper()
	nodes, paid, earned := map[record.Ref]record.NodeID{}, map[record.Ref]record.Amount{},
		map[record.NodeID]record.Amount{}
	for row, err := range c.Query(t.Context(), wire.QueryRequest{Job: job}) {
		if err != nil {
			t.Fatal(err)
		}
		e, err := record.Open[record.Entry](row.Entry)
		if err != nil {
			t.Fatal(err)
		}
		switch e := e.Value; {
		case e.Lease != nil:
			nodes[e.Lease.Ref()] = e.Lease.Value.Bid.By()
		case e.Voucher != nil:
			paid[e.Voucher.Value.Lease] = e.Voucher.Value.Amount
		case e.Settle != nil:
			paid[e.Settle.Voucher.Value.Lease] = e.Settle.Voucher.Value.Amount
		}
	}
	for lease, amount := range paid {
		earned[nodes[lease]] += amount
	}
	return earned
}
