package node_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// A statement is everything that a provider says about a task and about itself.
type statement struct {
	Advert   record.Advert
	Receipt  record.Receipt
	Manifest record.Manifest
}

// claimedFields returns the paths of all fields that docs/internals/claims.md must list, and of the fields within them.
func claimedFields(t reflect.Type, prefix string) (paths []string) {
	for f := range t.Fields() {
		switch path := prefix + f.Name; {
		case !f.IsExported():
		case path == "Manifest.Trace":
			paths = slices.Concat(paths, []string{path}, claimedFields(f.Type.Elem(), path+"."))
		case f.Type.Kind() == reflect.Struct:
			paths = append(paths, claimedFields(f.Type, path+".")...)
		default:
			paths = append(paths, path)
		}
	}
	return paths
}

// A mutation changes some fields of a statement.
type mutation struct {
	paths []string
	seed  uint64
}

// apply changes the fields whose paths have a prefix.
func (m mutation) apply(s *statement, prefix string) {
	for i, path := range m.paths {
		v := reflect.ValueOf(s)
		for name := range strings.SplitSeq(path, ".") {
			if v = reflect.Indirect(v); v.IsValid() {
				v = v.FieldByName(name)
			}
		}
		if v.IsValid() && strings.HasPrefix(path, prefix) {
			mutate(v, rand.New(rand.NewPCG(m.seed, uint64(i))))
		}
	}
}

// mutate gives a value another one. It prefers numbers that are likely to pass a test of their range.
func mutate(v reflect.Value, rng *rand.Rand) {
	other := func(n uint64) uint64 {
		values := slices.DeleteFunc([]uint64{0, n / 2, n + 1, n + 2, n + 3, 4 * n}, func(x uint64) bool { return x == n })
		return values[rng.IntN(len(values))]
	}
	switch kind := v.Kind(); {
	case v.CanUint():
		v.SetUint(other(v.Uint()))
	case v.CanInt():
		v.SetInt(int64(other(uint64(v.Int()))))
	case kind == reflect.Bool:
		v.SetBool(!v.Bool())
	case kind == reflect.String:
		v.SetString([]string{"cuda", "opencl", "other"}[rng.IntN(3)])
	case kind == reflect.Pointer && v.IsNil():
		v.Set(reflect.New(v.Type().Elem()))
	case kind == reflect.Slice && v.Len() == 0:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case kind == reflect.Slice && rng.IntN(2) == 0:
		v.Set(v.Slice(0, rng.IntN(v.Len())))
	case kind == reflect.Array || kind == reflect.Slice:
		mutate(v.Index(rng.IntN(v.Len())), rng)
	default:
		v.SetZero()
	}
}

// A replayer is a new provider that computes nothing. It answers a lease with a mutation of an earlier result.
type replayer struct {
	mutation
	t      *testing.T
	m      *meshtest.Mesh
	key    identity.Key
	result []byte // the encoded statement
}

func (p replayer) statement() (s statement) {
	must(p.t, record.Decode(p.result, &s))
	now := record.At(time.Now())
	device := record.Device{Model: "cpu", Backend: "cpu", VRAM: 1 << 30, Speed: 1000}
	s.Advert = record.Advert{Seq: 1, Expires: now + 30_000, Ask: 1000, Device: device, Slots: 1, Free: 1,
		Windows: []record.Window{{From: now, Until: now + 86_400_000}}, Tiers: []record.Tier{record.Bronze}}
	p.apply(&s, "Advert.Device")
	device = s.Advert.Device
	bench := record.Bench{Model: device.Model, Backend: device.Backend, FLOPS: 1e18, Bandwidth: 1e18}
	s.Advert.Bench = new(orFatal(record.Sign(p.key, bench))(p.t))
	p.apply(&s, "Advert.")
	s.Advert.Device = device
	return s
}

func (p replayer) bid(_ context.Context, _ wire.Caller, q wire.Solicitation) (wire.BidReply, error) {
	a, now := p.statement().Advert, record.At(time.Now())
	bid, err := record.Sign(p.key, record.Bid{Job: q.Job.Ref(), Device: a.Device, Ask: a.Ask, Expires: now + 2000,
		Window: record.Window{From: now - 1000, Until: now + 86_400_000}})
	return wire.BidReply{Bids: []record.Signed[record.Bid]{bid}}, err
}

func (p replayer) start(_ context.Context, _ wire.Caller, q wire.StartRequest, send func(wire.LeaseEvent) error) error {
	s := p.statement()
	p.apply(&s, "Manifest.")
	plain, err := record.Encode(s.Manifest)
	if err != nil {
		return err
	}
	sealed, err := identity.NewSealer().Seal(plain, wire.SealManifest, p.m.Gate.Key.PublicKey(), p.m.Tenant.PublicKey())
	if err != nil {
		return err
	}
	r := &s.Receipt
	r.Lease, r.Job, r.Device, r.Outputs = q.Lease.Ref(), q.Lease.Value.Job, s.Advert.Device, blob.Sum(sealed)
	r.Relaxed = s.Manifest.Trace != nil && s.Manifest.Trace.Tolerant
	p.apply(&s, "Receipt.")
	receipt, err := record.Sign(p.key, *r)
	if err != nil {
		return err
	}
	return send(wire.LeaseEvent{Receipt: &receipt, Manifest: sealed})
}

// earn has the replayer try a job. It returns what the tenant has paid in the end, and the lease's rate.
func (p replayer) earn(c *client.Client, r client.Request) (paid, rate record.Amount) {
	t := p.t
	mux := &wire.Mux{Roles: func(record.NodeID) wire.Role { return wire.Anyone | wire.Gateway }}
	wire.Handle(mux, wire.Solicit, p.bid)
	wire.HandleStream(mux, wire.Start, p.start)
	ctx, cancel := context.WithCancel(t.Context())
	end, done := p.m.Endpoint(p.key), make(chan error)
	go func() { done <- end.Serve(ctx, map[string]transport.Handler{transport.Control: mux.Serve}) }()
	defer func() { cancel(); <-done }()

	q := wire.FeatureAdvert{Features: record.AllFeatures | record.FeatureExact, Supports: record.LatestLevel}
	q.Advert = orFatal(record.Sign(p.key, p.statement().Advert))(t)
	if _, err := wire.Call(ctx, end, p.m.Gate.Key.ID(), wire.AdvertiseFeatures, q); err != nil {
		return 0, 0
	}
	before := balanceOf(t, c, c.ID()).Free
	r.Needs.Node = p.key.ID()
	job := submit(t, c, r)
	time.Sleep(time.Second)
	must(t, c.Cancel(t.Context(), job))
	watchToEnd(t, c, job)
	time.Sleep(time.Second)
	for e, err := range c.Entries(t.Context(), wire.QueryRequest{Job: job, Kind: record.TypeLease}) {
		must(t, err)
		rate = e.Value.Lease.Value.Rate
	}
	return before - balanceOf(t, c, c.ID()).Free, rate
}

// resultsToMutate runs a job on a real provider. It returns the statements of right work, wrong work and no work.
func resultsToMutate(t *testing.T, m *meshtest.Mesh, c *client.Client, r client.Request) map[string]statement {
	result := func(cheat meshtest.Cheat) statement {
		m.Sellers[0].Tamper(cheat.Start)
		time.Sleep(time.Second)
		job := submit(t, c, r)
		receipt := first(until(t, c, job, wire.Settled), wire.Settled).Receipt.Value
		must(t, c.Cancel(t.Context(), job))
		return statement{Receipt: receipt, Manifest: orFatal(c.Manifest(t.Context(), receipt))(t)}
	}
	right := result(meshtest.Call.Honest)
	none := statement{Receipt: right.Receipt, Manifest: record.Manifest{Trace: &record.Trace{}}}
	return map[string]statement{"right": right, "wrong": result(meshtest.WrongAt(5)), "no": none}
}

// testMutations requires that no mutation earns anything for wrong work or no work, or more than the price of right
// work.
func testMutations(t *testing.T, list []mutation) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Params: func(p *record.Params) {
			p.Bandwidth = 200_000 // The task then has 77 ms of work, and no commitment.
		}}, cpuSeller(0, nil))
		c := m.FundedClient()
		r, _ := adding(20, 1, time.Millisecond)
		r.Retries = 0
		for work, s := range resultsToMutate(t, m, c, r) {
			encoded := orFatal(record.Encode(s))(t)
			for _, x := range append([]mutation{{}}, list...) {
				paid, rate := replayer{x, t, m, meshtest.NewKey(t), encoded}.earn(c, r)
				var fair record.Amount
				if work == "right" {
					const rounding = 2 // Each lease rounds its share of the work.
					fair = account.Charge(rate, s.Receipt.Usage.Work+rounding) + 1
				}
				if paid > fair || len(x.paths) == 0 && (rate == 0 || work == "right" && paid == 0) {
					t.Errorf("%s work with %s earns %v, and its price is %v", work, fmt.Sprint(x), paid, fair)
				}
			}
		}
		m.Verify()
	})
}

// randomPairs returns mutations of two fields each.
func randomPairs(count int, rng *rand.Rand) (list []mutation) {
	fields := claimedFields(reflect.TypeFor[statement](), "")
	for range count {
		order := rng.Perm(len(fields))
		list = append(list, mutation{[]string{fields[order[0]], fields[order[1]]}, rng.Uint64()})
	}
	return list
}
