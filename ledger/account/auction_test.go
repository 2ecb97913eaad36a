package account_test

import (
	"crypto/ed25519"
	"math/rand/v2"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// randomAuction runs an auction for a job's tasks. The bidders are up to six random nodes, which belong to three
// owners.
func randomAuction(
	r *rand.Rand, job record.Signed[record.Job], p record.Params,
) (market.Result, map[record.NodeID]ed25519.PrivateKey, error) {
	keys, nodes := map[record.NodeID]ed25519.PrivateKey{}, map[record.NodeID]market.Candidate{}
	var bids []market.Bid
	for i := range 1 + r.IntN(6) {
		key, a := newKey(byte(100+i)), record.Advert{
			Ask: record.Amount(r.IntN(400_000)), Device: record.Device{Speed: 300 + r.Uint32N(3000)},
		}
		id := pub(key).ID()
		keys[id], nodes[id] = key, market.Candidate{
			ID: id, Owner: record.NodeID{byte(1 + r.IntN(3))}, Advert: a, RTT: record.Millis(r.IntN(200)),
		}
		bids = append(bids, market.Bid{
			By: id, Job: job.Ref(), Ask: a.Ask, Device: a.Device, Expires: now,
		})
	}
	tasks, work := make([]market.Task, job.Value.Shards), record.Work(1e9+r.Int64N(3600e9))
	for i := range tasks {
		tasks[i] = market.Task{Job: job.Ref(), Terms: job.Value, Shard: uint32(i), Work: work}
	}
	res, err := market.Decide(tasks, bids, func(id record.NodeID) market.Candidate { return nodes[id] },
		record.Ref{1}, p)
	return res, keys, err
}

// TestRandomMarketsConserveCredits checks that the ledger accepts every auction award, and that the tenant loses
// exactly what the providers and the mesh gain.
func TestRandomMarketsConserveCredits(t *testing.T) {
	const markets = 300
	r, awards := rand.New(rand.NewPCG(1, 2)), 0
	for i := range markets {
		m, j := newMemState(), jobTerms()
		ok := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("market %d: %v", i, err)
			}
		}
		m.mesh.Params.DailyMint = record.Credit
		j.Shards, j.MaxPrice, j.MaxTotal = 1+r.Uint32N(4), record.Amount(1+r.IntN(500_000)),
			record.Amount(1000+r.IntN(900_000))
		job := jobEntry(j, tenant)
		ok(m.post(mint, now, deposit(record.Credit, "first")))
		ok(m.post(gateway, now, job))
		res, keys, err := randomAuction(r, *job.Job, m.mesh.Params)
		ok(err)
		var bill, got record.Amount
		for _, a := range res.Awards {
			key, price := keys[a.Bid.By], account.Charge(a.Rate, a.Task.Work)
			l := sign(gateway, record.Lease{
				Bid: sign(key, a.Bid.Bid), Job: a.Task.Job, Shard: a.Task.Shard, Attempt: 1,
				Rate: a.Rate, Reserve: price,
			})
			receipt, v := result(l)
			receipt.Usage.Work, receipt.Device = a.Task.Work, a.Bid.Device
			v.Work, v.Amount, v.Receipt = a.Task.Work, price, sign(key, receipt).Ref()
			ok(m.post(gateway, now, record.Entry{Kind: record.TypeLease, Lease: &l}))
			ok(m.post(gateway, now, record.Entry{
				Kind: record.TypeSettle, Settle: &record.Settle{Receipt: sign(key, receipt), Voucher: sign(gateway, v)},
			}))
			awards, bill, got = awards+1, bill+price,
				got+m.free(account.Provider, a.Bid.By)+m.free(account.Holdback, a.Bid.By)
		}
		got += m.free(account.Fees, [32]byte{}) + m.free(account.Insurance, [32]byte{})
		if left := m.free(account.Tenant, pub(tenant).ID()) + m.free(account.Escrow, job.Job.Ref()); got != bill ||
			left != record.Credit-bill {
			t.Fatalf("market %d: credits not conserved: bill %v, tenant has %v left, others received %v",
				i, bill, left, got)
		}
	}
	if awards < markets {
		t.Errorf("only %d awards", awards)
	}
}
