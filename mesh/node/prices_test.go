package node_test

import (
	"testing"
	"testing/synctest"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func TestCheckReproducesTheBillOfHalfPrecision(t *testing.T) {
	const n = 64
	at := func(matrix uint64) kernel.Operand { return kernel.Operand{Buffer: 1, Offset: matrix * 4 * n * n} }
	module := meshtest.Program{Data: make([]float32, 2*n*n), Steps: 1, List: []kernel.Command{
		{Op: kernel.GemmF16, M: n, N: n, K: n, Dst: at(0), A: at(1), B: at(1)},
	}}.Wasm()
	const want = 2 * n * n * n / 1024 / kernel.HalfSpeedup
	synctest.Test(t, func(t *testing.T) {
		c := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1,
			Params: func(p *record.Params) { p.FLOPS = 1_024_000 }}, seller(1, 0)).FundedClient()
		all, _, checks := outcomeOf(t, c,
			submit(t, c, client.Request{Module: module, MaxPrice: meshtest.Price, Verify: true}))
		if work := first(all, wire.Settled).Receipt.Value.Usage.Work; work/1e6 != want ||
			len(checks) != 1 || checks[0].Result != record.CheckPassed {
			t.Errorf("%v ms of work, want %d; the checks are %+v", work, want, checks)
		}
	})
}

func TestProviderDeclinesMemoryThatItCannotGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		small, large := seller(1, 0), seller(2, 0)
		large.Config.Workers.Memory = 5 << 30
		c := meshtest.New(t, small, large).FundedClient()
		// The small job goes first, because a completed lease gives a node an advantage in later auctions.
		for _, memory := range []uint64{1 << 30, 4 << 30, 8 << 30} {
			r, want := steps(1), large
			if memory == 1<<30 {
				want = small
			}
			r.Limits.Memory = memory
			if got := first(watchToEnd(t, c, submit(t, c, r)), wire.Leased).Node; got != want.Key.ID() {
				t.Errorf("a job with %d GiB went to the other node", memory>>30)
			}
		}
	})
}
