package node_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/market/explain"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

func orFatal[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// submitAndPlace submits a job and waits until it gets a provider. It returns the job's ID, the first Leased event
// and how long the wait took.
func submitAndPlace(t *testing.T, c *client.Client, r client.Request) (record.Ref, wire.JobEvent, time.Duration) {
	t.Helper()
	begin, job := time.Now(), submit(t, c, r)
	return job, first(until(t, c, job, wire.Leased), wire.Leased), time.Since(begin)
}

func checkAudit(t *testing.T, c *client.Client, jobs ...record.Ref) {
	t.Helper()
	for _, job := range jobs {
		until(t, c, job, wire.Ended)
		found, _, err := explain.Audit(t.Context(), c, job, func(_, _ uint64) {})
		if err != nil || len(found) == 0 ||
			slices.ContainsFunc(found, func(f auction.Finding) bool { return f.Fault != "" }) {
			t.Errorf("audit: %+v, %v", found, err)
		}
	}
}

func ownNode(t *testing.T, c *client.Client, n *meshtest.Node) {
	consent := orFatal(record.Sign(n.Key, record.Owned{Owner: c.ID()}))(t)
	orFatal(c.Append(t.Context(), record.Entry{
		Kind: record.TypeOwn, Idem: consent.Ref(), Own: &record.Own{Node: &consent},
	}))(t)
}

func otherTenant(t *testing.T, m *meshtest.Mesh, mint *client.Client) *client.Client {
	c := m.Client(meshtest.NewKey(t))
	orFatal(mint.Deposit(t.Context(), c.ID(), 4*meshtest.Price, "other"))(t)
	return c
}

func TestPoolThatNeverOverflowsIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, r := meshtest.New(t, seller(10, 0), seller(20, 0)).FundedClient(), steps(1)
		r.Pool, r.Shards, r.Overflow = true, 2, -1
		_, err := c.Submit(t.Context(), r)
		if !wire.Is(err, wire.Invalid) || !strings.Contains(err.Error(), "chosen by auction") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}

// A provider that has just lost an auction or finished a task must bid in the very next auction. Without its
// competing bid, the tenant would pay a higher price.
func TestProvidersBidInConsecutiveAuctions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cheap, expensive := seller(10, 0), seller(20, 0)
		cheap.Config.Policy.Slots, expensive.Config.Policy.Slots = 1, 1
		c := meshtest.New(t, cheap, expensive).FundedClient()
		for i, seconds := range []int{0, 0, 15, 0} {
			job := submit(t, c, steps(seconds))
			until(t, c, job, wire.Ended)
			if bids := orFatal(explain.OfJob(t.Context(), c, job))(t).Auctions[0].Bids; len(bids) != 2 {
				t.Errorf("job %d: bids %+v", i, bids)
			}
		}
	})
}

// The reserve helper reserves the mesh's first provider for a time window, at a price of one credit per second.
func reserve(t *testing.T, m *meshtest.Mesh, c *client.Client, in, length time.Duration) record.Window {
	n := m.Sellers[0]
	n.Config.Policy.Reservations = policy.Reservations{Price: 3600 * record.Credit, Shortest: 60_000}
	n.Sell(n.Config.Policy)
	orFatal(c.Deposit(t.Context(), n.Key.ID(), 100*record.Credit, "guarantee"))(t)
	w := record.Window{From: record.At(time.Now().Add(in)), Until: record.At(time.Now().Add(in + length))}
	v := orFatal(c.Vacancies(t.Context(), record.Needs{Node: n.Key.ID()}, w))(t)
	if len(v) != 1 || v[0].Terms == nil {
		t.Fatalf("vacancies: %+v", v)
	}
	for range 2 { // booking twice is idempotent
		must(t, c.Reserve(t.Context(), *v[0].Terms))
	}
	time.Sleep(3 * time.Second)
	return w
}

func billOf(t *testing.T, c *client.Client, w record.Window) account.ReservationBill {
	time.Sleep(time.Until(w.Until.Time()) + 10*time.Second)
	list := orFatal(c.Reservations(t.Context(), wire.QueryRequest{Account: c.ID()}))(t)
	if len(list) != 1 || list[0].End == nil {
		t.Fatalf("reservations: %+v", list)
	}
	return account.BillReservation(list[0].Value, list[0].End.Measured, list[0].Ended)
}

func TestSalesIncludeAReservationThatWasBookedBeforeThePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(100, 0))
		c := m.FundedClient()
		w := reserve(t, m, c, time.Minute, time.Minute)
		bill := billOf(t, c, w)
		sold := orFatal(c.Sales(t.Context(), m.Sellers[0].ID(), w.From, func(record.Millis) {}))(t)
		if len(sold) != 1 || sold[0].Paid != bill.Paid || bill.Paid == 0 {
			t.Errorf("the sales are %+v, and the bill %+v", sold, bill)
		}
	})
}

func TestExplainNoMatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(100, 0))
		c, r := m.FundedClient(), steps(1)
		r.MaxPrice, r.MaxTotal = record.Credit, meshtest.Price
		job := submit(t, c, r)
		until(t, c, job, wire.Ended)
		j := orFatal(explain.OfJob(t.Context(), c, job))(t)
		if len(j.Out) != 1 || !strings.Contains(j.Out[0].Why, "--max-price") || len(j.Relax) != 1 {
			t.Fatalf("%+v", j)
		}
		raised := r
		raised.MaxPrice = orFatal(record.ParseAmount(strings.TrimPrefix(j.Relax[0].Flags, "--max-price ")))(t)
		n := orFatal(explain.OfNode(t.Context(), c, m.Sellers[0].Key.ID(), nil, 0))(t)
		// Either piece of advice must get the job placed. First the tenant raises its maximum price as suggested.
		// Then the provider lowers its minimum price as suggested, and the original job is submitted again.
		submitAndPlace(t, c, raised)
		m.Sellers[0].Sell(policy.Policy{Floor: n.Floors[0].Floor})
		time.Sleep(5 * time.Second)
		submitAndPlace(t, c, r)
	})
}

// A pool (a gang-scheduled job) waits until enough nodes are free at the same time. It never uses a node whose
// round-trip time exceeds the job's limit.
func TestPoolAllOrNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		busy, far := seller(10, 0), seller(1, 200*time.Millisecond)
		busy.Config.Policy.Slots = 1
		m := meshtest.New(t, busy, seller(20, 0), far)
		c, long, pool := m.FundedClient(), steps(20), steps(1)
		long.Needs.Node, pool.Pool, pool.Shards, pool.Needs.MaxRTT = busy.Key.ID(), true, 2, 50
		submitAndPlace(t, c, long)
		job, _, waited := submitAndPlace(t, c, pool)
		nodes := map[record.NodeID]bool{}
		for _, e := range until(t, c, job, wire.Ended) {
			if e.Kind == wire.Settled {
				nodes[e.Node] = true
			}
		}
		if len(nodes) != 2 || nodes[far.Key.ID()] || waited < 19*time.Second {
			t.Errorf("after %v on %v", waited, nodes)
		}
		checkAudit(t, c, job)
		pool.Shards = 3
		if end := first(until(t, c, submit(t, c, pool), wire.Ended), wire.Ended); end.Price != 0 ||
			!strings.Contains(end.Err.Text, "2 of 3 fit") || !strings.Contains(end.Err.Next, "--max-rtt") {
			t.Errorf("too large a pool: %+v", end.Err)
		}
		busy.Sell(policy.Policy{Tenants: []record.NodeID{{1}}})
		pool.Shards = 2
		if all := until(t, c, submit(t, c, pool), wire.Ended); first(all, wire.Leased).Kind != 0 ||
			!strings.Contains(first(all, wire.Ended).Err.Text, "1 of 3 fit") {
			t.Errorf("a pool that a node declines: %+v", all)
		}
	})
}
