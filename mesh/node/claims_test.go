package node_test

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// testsClaims makes a mesh test claims. Its reference GPU is slow, so that a speed challenge has few rows.
func testsClaims(p *record.Params) { p.Badges.TestClaims, p.FLOPS = true, 2e11 }

func claimsMesh(t *testing.T, sellers ...*meshtest.Node) *meshtest.Mesh {
	return meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Params: testsClaims}, sellers...)
}

// realSeller returns a provider whose device is not simulated, so that its claims are tested.
func realSeller() *meshtest.Node {
	n := seller(0, 0)
	n.Config.Workers.Device = "cpu"
	return n
}

// benchmarked restarts a CPU provider with a benchmark of 10 ‰ of the reference GPU.
func benchmarked(t *testing.T, n *meshtest.Node) {
	n.Stop()
	b := record.Bench{Model: "cpu", Backend: "cpu", Hardware: orFatal(device.Open("cpu", 0))(t).Hardware(), FLOPS: 2e9,
		Bandwidth: 1e12, At: record.At(time.Now())}
	must(t, provider.StoreBench(filepath.Join(n.Config.Dir, node.BenchFile), orFatal(record.Sign(n.Key, b))(t)))
	n.Start()
}

func startLiar(t *testing.T, m *meshtest.Mesh, l meshtest.Liar) record.NodeID {
	key, done := meshtest.NewKey(t), make(chan error, 1)
	ctx, cancel := context.WithCancel(context.Background())
	end := m.Endpoint(key)
	go func() { done <- l.Run(ctx, key, m.File.Value, end) }()
	t.Cleanup(func() { cancel(); <-done })
	return key.ID()
}

// badgesOf recomputes the badges from the ledger.
func badgesOf(t *testing.T, c *client.Client) *badge.Book {
	b := badge.New(c.Mesh().Value)
	for e, err := range c.Entries(t.Context(), wire.QueryRequest{}) {
		must(t, err)
		b.Add(e.Index, e.Time, record.Summarize(e.By(), e.Value))
	}
	return b
}

// whyNot returns the reasons that keep a node from a request, separated by semicolons.
func whyNot(t *testing.T, c *client.Client, id record.NodeID, r client.Request) string {
	t.Helper()
	for _, o := range orFatal(c.Offers(t.Context(), r))(t) {
		if o.Node == id {
			return strings.Join(o.Why, "; ")
		}
	}
	t.Fatalf("node %s has no offer", id.Short())
	return ""
}

func needing(n record.Needs) client.Request {
	r := steps(1)
	r.Needs = n
	return r
}

const refuted = "makes a claim that a test has refuted"

func TestOneKeySellsADevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := realSeller(), realSeller()
		first.Config.Devices = []provider.Device{{UUID: "GPU-1"}}
		second.Config.Devices, second.Config.Provider, second.Key = first.Config.Devices, true, meshtest.NewKey(t)
		m := meshtest.New(t, first)
		c := m.FundedClient()
		time.Sleep(3 * time.Second)
		m.Add(second)
		time.Sleep(3 * time.Second)
		if a, b := whyNot(t, c, first.Key.ID(), steps(1)),
			whyNot(t, c, second.Key.ID(), steps(1)); a != "" || b != refuted {
			t.Errorf("the first key: %q; the second: %q", a, b)
		}
		first.Stop()
		time.Sleep(time.Minute)
		if why := whyNot(t, c, second.Key.ID(), steps(1)); why != "" {
			t.Errorf("the second key after the first has left: %q", why)
		}
		first.Start()
		time.Sleep(time.Second)
		if why := whyNot(t, c, first.Key.ID(), steps(1)); why != refuted {
			t.Errorf("the first key after its return: %q", why)
		}
		m.Verify()
	})
}

func TestRoundTripsJudgeRegions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 2, Params: testsClaims})
		us := m.Keepers[0]
		us.Stop()
		far := us.Addr().String()
		m.Latency(func(p meshtest.Packet) time.Duration {
			if p.To.String() == far || p.From.String() == far {
				return 70 * time.Millisecond
			}
			return 3 * time.Millisecond
		})
		us.Start()
		c := m.FundedClient()
		must(t, changeMembers(t, m, c, func(next *record.Membership) {
			next.Gateways[0].Region, next.Gateways[1].Region = "eu-de", "us-east"
		}))
		nodes := map[string]*meshtest.Node{"eu-fr": realSeller(), "us-gov": realSeller(), "mars": realSeller()}
		for region, n := range nodes {
			n.Key, n.Config.Provider, n.Config.Policy.Region = meshtest.NewKey(t), true, region
			m.Add(n)
		}
		time.Sleep(30 * time.Second)
		must(t, c.RefreshMembers(t.Context()))
		book := badgesOf(t, c)
		for region, want := range map[string]record.ClaimStatus{
			"eu-fr": record.Consistent, "us-gov": record.Refuted, "mars": record.Claimed,
		} {
			if got := book.Test(nodes[region].Key.ID(), 0, record.ClaimRegion); got.Status != want {
				t.Errorf("%s: %+v, want %v", region, got, want)
			}
		}
		if why := whyNot(t, c, nodes["us-gov"].Key.ID(), needing(record.Needs{Region: "us"})); why != refuted {
			t.Errorf("the false region: %q", why)
		}
		until(t, c, submit(t, c, needing(record.Needs{Region: "eu"})), wire.Settled)
		m.Verify()
	})
}

// loadedSensor reports a throttled GPU that is 80 % busy and uses 200 J between readings.
type loadedSensor struct{ reads int64 }

func (s *loadedSensor) Read([]int) (policy.SensorReading, error) {
	s.reads++
	return policy.SensorReading{Celsius: 60, Device: &policy.DeviceSensors{UUID: "GPU-1", Driver: "570.86",
		Utilization: 80,
		Millijoules: 200_000 * s.reads, Errors: 3, Throttled: true}}, nil
}

func TestReceiptSummarisesTelemetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := seller(0, 0)
		n.Config.Sensor = &loadedSensor{}
		m := meshtest.New(t, n)
		c, r := m.FundedClient(), steps(5)
		time.Sleep(2 * time.Second)
		x := first(until(t, c, submit(t, c, r), wire.Settled), wire.Settled).Receipt.Value.Telemetry
		if x == nil || x.UUID != record.HashUUID("GPU-1") || x.Driver != "570.86" || x.Samples < 4 || x.Samples > 6 ||
			x.Throttled != x.Samples || *x.Utilization != 80 || *x.Energy != 200_000*uint64(x.Samples) || *x.Errors != 0 {
			t.Errorf("telemetry %+v", x)
		}
		r.Audit = record.AuditNone
		if x := first(until(t, c, submit(t, c, r), wire.Settled), wire.Settled).Receipt.Value.Telemetry; x != nil {
			t.Errorf("an unchecked job has the telemetry %+v", x)
		}
		m.Verify()
	})
}

// untestedRent starts a mesh with a new device that claims the speed of the reference GPU. The returned function starts
// an idle service with the given time limit there, and returns the rent of its lease.
func untestedRent(t *testing.T) func(limit time.Duration) record.Rent {
	n := realSeller()
	m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Params: func(p *record.Params) {
		p.Badges.TestClaims, p.FLOPS, p.Rent = true, 2e9, record.ParamsAt(record.LatestLevel).Rent
	}}, n)
	benchmarked(t, n)
	time.Sleep(20 * time.Second)
	c := m.FundedClient()
	return func(limit time.Duration) (rent record.Rent) {
		r := idleService()
		r.Limits.Wall = uint64(limit.Milliseconds())
		job := submit(t, c, r)
		until(t, c, job, wire.Leased)
		for e, err := range c.Entries(t.Context(), wire.QueryRequest{Job: job, Kind: record.TypeLease}) {
			must(t, err)
			rent = e.Value.Lease.Value.Rent
		}
		return rent
	}
}
