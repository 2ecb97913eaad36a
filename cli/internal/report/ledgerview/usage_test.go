package ledgerview

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func TestUsageAddsUpToTheReceipts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, new(meshtest.Node), new(meshtest.Node))
		ann, bob := m.FundedClient(), m.Client(meshtest.NewKey(t))
		if _, err := m.Client(m.Tenant).Deposit(t.Context(), bob.ID(), meshtest.Price, "bob"); err != nil {
			t.Fatal(err)
		}
		want := map[record.NodeID]Usage{}
		var following UsageReader
		for _, member := range []*client.Client{ann, bob, ann} {
			for _, r := range receiptsOfNewJob(t, member) {
				sum := want[member.ID()]
				want[member.ID()] = Usage{
					Attempts: sum.Attempts + 1, Time: sum.Time + record.Millis(r.Usage.Wall), Work: sum.Work + r.Usage.Work,
				}
			}
			rows, err := following.Read(t.Context(), ann)
			fresh, _ := new(UsageReader).Read(t.Context(), ann)
			if err != nil || !slices.Equal(rows, fresh) {
				t.Fatalf("a reader that follows has %+v, %v; a new one has %+v", rows, err, fresh)
			}
			got := map[record.NodeID]Usage{}
			for _, u := range rows {
				sum := got[u.Member]
				got[u.Member] = Usage{Attempts: sum.Attempts + u.Attempts, Time: sum.Time + u.Time, Work: sum.Work + u.Work}
			}
			if got[ann.ID()] != want[ann.ID()] || got[bob.ID()] != want[bob.ID()] || got[member.ID()].Work == 0 {
				t.Fatalf("got %+v, want %+v", got, want)
			}
		}
		time.Sleep(time.Hour)
		later := UsageReader{Since: record.At(time.Now())}
		if rows, err := later.Read(t.Context(), ann); len(rows) != 0 || err != nil {
			t.Errorf("after the last job, there is the usage %+v, %v", rows, err)
		}
	})
}

func receiptsOfNewJob(t *testing.T, cl *client.Client) (receipts []record.Receipt) {
	module := meshtest.Guest{Steps: 2, Pause: time.Second, Spin: 1_000_000}.Wasm()
	r := client.Request{Module: module, Shards: 3, MaxPrice: meshtest.Price, MaxTotal: meshtest.Price / 4}
	admitted, err := cl.Submit(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range cl.Watch(t.Context(), admitted.Job, false) {
		if err != nil {
			t.Fatal(err)
		}
	}
	for e, err := range cl.Entries(t.Context(), wire.QueryRequest{Job: admitted.Job, Kind: record.TypeSettle}) {
		if err != nil {
			t.Fatal(err)
		}
		receipts = append(receipts, e.Value.Settle.Receipt.Value)
	}
	return receipts
}
