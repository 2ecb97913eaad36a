package node_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

var probes = flag.Uint64("probes", 12, "number of generated modules that probe limits")

func TestProbesOfLimitsLeaveTheProviderPaidAndUnpunished(t *testing.T) {
	const perMesh = 25
	outcomes := map[string]int{}
	for from := uint64(0); from < *probes; from += perMesh {
		t.Run(fmt.Sprint("from seed ", from), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				provider := seller(1, 0)
				m := meshtest.New(t, provider)
				c := m.FundedClient()
				var reliability uint32
				for seed := from; seed < min(from+perMesh, *probes); seed++ {
					for _, outcome := range runProbe(t, c, seed) {
						outcomes[outcome]++
					}
					for n, err := range c.Nodes(t.Context()) {
						// A reputation fades with time, which explains a very small loss.
						must(t, err)
						if n.Offer.State == "suspended" || n.Q+100 < reliability {
							t.Fatalf("seed %d: the provider had a reliability of %d, and is now %+v", seed, reliability, n)
						}
						reliability = n.Q
					}
				}
				m.Verify()
			})
		})
	}
	t.Log(outcomes)
	if outcomes[record.OverLimit.String()] == 0 || outcomes[record.Cancelled.String()] == 0 {
		t.Error("the probes must reach a limit and be cancelled at least once")
	}
}

// runProbe runs a probe, which must be paid for its first attempt. It returns how the task and its checks ended.
func runProbe(t *testing.T, c *client.Client, seed uint64) (outcomes []string) {
	p := meshtest.NewProbe(seed)
	name := fmt.Sprintf("seed %d %q", seed, p.Kinds)
	job := submit(t, c, client.Request{
		Module: p.Module, Limits: p.Limits, MaxPrice: meshtest.Price, MaxTotal: 100 * record.Credit, Retries: 1,
		Verify: seed%5 != 4,
	})
	if p.CancelAfter > 0 {
		for e, err := range c.Watch(t.Context(), job, false) {
			must(t, err)
			if e.Kind == wire.Progress {
				break
			}
		}
		time.Sleep(p.CancelAfter)
		must(t, c.Cancel(t.Context(), job))
	}
	all := watchToEnd(t, c, job)
	settled := first(all, wire.Settled)
	if settled.Receipt == nil || settled.Price == 0 || settled.Attempt != first(all, wire.Leased).Attempt ||
		slices.Contains(entriesOf(t, c, job), record.TypeCut) {
		t.Fatalf("%s: the first attempt was not paid: %+v", name, all)
	}
	end := settled.Receipt.Value.End
	if end == record.BadModule || end == record.NodeLost {
		t.Errorf("%s ended as %v: %+v", name, end, all)
	}
	for _, v := range orFatal(c.Checks(t.Context(), job))(t).Verdicts {
		outcomes = append(outcomes, "check "+v.Result.String())
		if v.Result.Rejects() || v.Refund > 0 {
			t.Errorf("%s ended as %v, and its check gave %+v", name, end, v)
		}
	}
	return append(outcomes, end.String())
}
