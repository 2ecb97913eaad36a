//go:build slow

package node_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

var honestTasks = flag.Int("honest-tasks", honestPerMesh, "number of tasks of TestHonestTasksArePaid")

// The bronze tasks of one mesh fill its providers, so that the silver ones preempt some of them.
const (
	honestProviders, honestSlots = 4, 10
	bronzeTasks                  = honestProviders * honestSlots
	silverTasks, starvedTasks    = 6, 4
	honestPerMesh                = bronzeTasks + silverTasks + starvedTasks
)

// Slow: Each mesh simulates ten minutes, in which it loses a gateway and restarts a provider.
func TestHonestTasksArePaid(t *testing.T) {
	counts := map[string]int{}
	for seed := range uint64(*honestTasks / honestPerMesh) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runHonestTasks(t, rand.New(rand.NewPCG(seed, 1)), counts) })
		})
	}
	t.Log(counts)
	for _, event := range []string{"preempted", "adopted", "short of memory", "check passed"} {
		if counts[event] == 0 {
			t.Errorf("no task was %s", event)
		}
	}
}

func runHonestTasks(t *testing.T, rng *rand.Rand, counts map[string]int) {
	const deviceMemory = 1 << 20
	var sellers []*meshtest.Node
	for range honestProviders {
		s := cpuSeller(1, nil)
		s.Config.Policy.Slots, s.Config.SaveEvery = honestSlots, 10*time.Microsecond
		s.Config.Workers.Device, s.Config.Workers.CPUMemory = "cpu", deviceMemory
		sellers = append(sellers, s)
	}
	m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 3, Gateways: 2, Params: func(p *record.Params) {
		d := record.ParamsAt(record.LatestLevel)
		p.Fee, p.Newcomers, p.Bandwidth = d.Fee, d.Newcomers, 30_000 // An Adder then commits after every fourth call.
	}}, sellers...)
	m.FundedClient()
	time.Sleep(30 * time.Second)
	start := func(tier record.Tier, shards uint32, steps, elements int) record.Ref {
		p, _ := meshtest.Adder(steps, 1)
		p.Pause = 10 * time.Second
		p.Data = append(p.Data, make([]float32, elements)...)
		return submit(t, m.ClientOf(m.Gate), client.Request{Module: p.Wasm(), Tier: tier, Shards: shards,
			MaxPrice: meshtest.Price, MaxTotal: meshtest.Price, Retries: 5, Preemptions: 2})
	}
	jobs := map[record.Ref]int{start(record.Bronze, starvedTasks, 1, deviceMemory/4): starvedTasks}
	jobs[start(record.Bronze, bronzeTasks, 25+rng.IntN(5), 0)] = bronzeTasks
	time.Sleep(10 * time.Second)
	jobs[start(record.Silver, silverTasks, 5+rng.IntN(5), 0)] = silverTasks

	time.Sleep(160*time.Second + time.Duration(rng.IntN(60_000))*time.Millisecond)
	m.Gate.Crash()
	time.Sleep(time.Duration(rng.IntN(60_000)) * time.Millisecond)
	sellers[0].Stop()
	sellers[0].Start()

	c := m.ClientOf(m.Keepers[0])
	for job := range jobs {
		watchToEnd(t, c, job)
	}
	time.Sleep(time.Minute)
	for job, tasks := range jobs {
		requireHonestPay(t, c, job, tasks, counts)
	}
	for n, err := range c.Nodes(t.Context()) {
		must(t, err)
		if n.Offer.State == "suspended" {
			t.Errorf("an honest provider is suspended: %+v", n)
		}
	}
	m.Verify()
}

// requireHonestPay requires a payment for each task of a job, and no refund.
func requireHonestPay(t *testing.T, c *client.Client, job record.Ref, tasks int, counts map[string]int) {
	paid := 0
	for e, err := range c.Entries(t.Context(), wire.QueryRequest{Job: job}) {
		must(t, err)
		switch e := e.Value; {
		case e.Kind == record.TypeAdopt:
			counts["adopted"]++
		case e.Cut != nil && e.Cut.Preempted, e.Settle != nil && e.Settle.Preempted:
			counts["preempted"]++
		case e.Cut != nil:
			counts["lost"]++
		case e.Check != nil:
			counts["check "+e.Check.Result.String()]++
			if !e.Check.Result.Accepts() {
				t.Errorf("an honest task has the check %+v", e.Check)
			}
		case e.Settle != nil:
			r := e.Settle.Receipt.Value
			counts[r.End.String()]++
			if r.End == record.Exited && r.Usage.FLOP == 0 { // The device has refused the task's buffer.
				counts["short of memory"]++
			}
			if r.End.Paid() && e.Settle.Voucher.Value.Amount > 0 {
				paid++
			}
		}
	}
	if paid != tasks {
		t.Errorf("%d of %d tasks were paid", paid, tasks)
	}
}
