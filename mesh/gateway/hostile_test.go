package gateway

import (
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/internal/joblimits"
	"idlemesh/mesh/keeper"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// A testMesh is a gateway and a keeper with a real ledger. Tests add fake providers that misbehave.
type testMesh struct {
	t           *testing.T
	mesh        record.Mesh
	tenant      identity.Key
	gateway     *Gateway
	blobs       *blob.Store
	disk        *fillableStore // the view of blobs that the gateway has
	muxes       sync.Map       // NodeID to *wire.Mux
	busy        sync.WaitGroup
	clockOffset atomic.Int64 // offset added to the gateway's clock, in nanoseconds
}

// A dialer is a wire.Opener that connects over in-memory pipes. The server sees the dialer's node ID as the caller.
type dialer struct {
	*testMesh
	id record.NodeID
}

func (f dialer) Open(ctx context.Context, to record.NodeID, _ string) (io.ReadWriteCloser, error) {
	here, there := net.Pipe()
	m, _ := f.muxes.Load(to)
	f.busy.Go(func() { m.(*wire.Mux).Serve(context.WithoutCancel(ctx), f.id, there) })
	return here, nil
}

// newTestMesh starts a mesh. The functions may change the gateway's configuration.
func newTestMesh(t *testing.T, changes ...func(*Config)) *testMesh {
	t.Helper()
	return newTestMeshAt(t, record.LatestLevel, changes...)
}

// newTestMeshAt starts a mesh whose file names a level. Nothing raises a retired one.
func newTestMeshAt(t *testing.T, level record.Level, changes ...func(*Config)) *testMesh {
	t.Helper()
	c := &testMesh{t: t, tenant: newKey(t)}
	key := newKey(t)
	me := []record.Member{{Key: key.PublicKey()}}
	c.mesh = record.Mesh{
		Name: "test", Keepers: me, Quorum: 1, Mint: c.tenant.PublicKey(), Gateways: me, Params: record.DefaultParams(),
		Created: record.At(time.Now()), Level: level,
	}
	quiet := slog.New(slog.DiscardHandler)
	l, err := ledger.Open("ledger", sign(t, key, c.mesh), key, ledger.Config{FS: vfs.NewMem(), Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	if c.blobs, err = blob.Open("", nil, blob.Config{}); err != nil {
		t.Fatal(err)
	}
	me0 := dialer{c, key.ID()}
	c.disk = &fillableStore{Store: c.blobs, refused: map[record.Ref][]byte{}}
	cfg := Config{Key: key, Mesh: c.mesh, Open: me0, Author: author.New(key, me0, c.mesh),
		Blobs: c.disk, Log: quiet,
		Now: func() time.Time { return time.Now().Add(time.Duration(c.clockOffset.Load())) }}
	for _, change := range changes {
		change(&cfg)
	}
	if c.gateway, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	m := c.mux(key)
	m.Owner = c.gateway.Owner
	keeper.New(l, keeper.Config{}).Register(m)
	c.gateway.Register(m)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- c.gateway.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		c.busy.Wait()
		l.Close()
	})
	c.append(record.Entry{
		Kind: record.TypeDeposit, Idem: record.Ref{1},
		Deposit: &record.Deposit{To: c.tenant.ID(), Amount: 5 * record.Credit, External: "x"},
	})
	return c
}

func (c *testMesh) mux(key identity.Key) *wire.Mux {
	m := &wire.Mux{Roles: func(id record.NodeID) wire.Role { return wire.RolesIn(c.mesh, id) }}
	c.muxes.Store(key.ID(), m)
	return m
}

// append writes an entry as the tenant.
func (c *testMesh) append(e record.Entry) {
	c.t.Helper()
	if _, err := author.New(c.tenant, dialer{c, c.tenant.ID()}, c.mesh).Append(c.t.Context(), e); err != nil {
		c.t.Fatal(err)
	}
}

// A fakeProvider is a scripted provider that always bids the same price. A test can set callbacks to tamper with its
// receipts, or to run code before each bid and each task.
type fakeProvider struct {
	*testMesh
	mux    *wire.Mux
	key    identity.Key
	ask    record.Amount
	tamper func(*record.Receipt)
	stdout record.Blob
	hook   func(rpc string, n int64) error
	bids   atomic.Int64
	starts atomic.Int64
	stops  atomic.Int64
}

// open registers the provider's handlers and advertises it to the gateway.
func (v *fakeProvider) open(c *testMesh) {
	v.testMesh, v.key = c, newKey(c.t)
	if v.hook == nil {
		v.hook = func(string, int64) error { return nil }
	}
	if v.tamper == nil {
		v.tamper = func(*record.Receipt) {}
	}
	v.mux = c.mux(v.key)
	wire.Handle(v.mux, wire.Solicit, v.bid)
	wire.HandleStream(v.mux, wire.Start, v.start)
	wire.Handle(v.mux, wire.Stop, func(context.Context, wire.Caller, wire.StopRequest) (wire.Ack, error) {
		v.stops.Add(1)
		return wire.Ack{}, nil
	})
	v.advertise(1)
}

func (v *fakeProvider) advertise(seq uint64) {
	v.t.Helper()
	_, err := wire.Call(v.t.Context(), dialer{v.testMesh, v.key.ID()}, v.gateway.cfg.Key.ID(), wire.Advertise,
		wire.AdvertRequest{Advert: v.advert(seq)})
	if err != nil {
		v.t.Fatal(err)
	}
}

func (v *fakeProvider) advert(seq uint64) record.Signed[record.Advert] {
	v.t.Helper()
	now := record.At(time.Now())
	bench := sign(v.t, v.key, record.Bench{Model: testGPU.Model, FLOPS: 20e12, Bandwidth: 500e9})
	a := record.Advert{Seq: seq, Expires: now + 30_000, Ask: v.ask, Device: testGPU, Slots: 1, Free: 1,
		Tiers: []record.Tier{record.Bronze}, Bench: &bench,
		Windows: []record.Window{{From: now - 1000, Until: now + env.Day}}}
	return sign(v.t, v.key, a)
}

// An advert is rejected if it claims a speed that the node's own benchmark does not support. The node's previous
// advert stays in effect.
func TestAdvertWithUnprovenSpeedIsRejected(t *testing.T) {
	v := &fakeProvider{ask: 1000}
	v.open(newTestMesh(t))
	other := sign(t, newKey(t), record.Bench{Model: testGPU.Model, FLOPS: 20e12, Bandwidth: 500e9})
	slow := sign(t, v.key, record.Bench{Model: testGPU.Model, FLOPS: 20e12, Bandwidth: 499e9})
	for name, bench := range map[string]*record.Signed[record.Bench]{
		"none": nil, "another's": &other, "slower": &slow,
	} {
		now := record.At(time.Now())
		a := record.Advert{
			Seq: 2, Expires: now + 30_000, Ask: v.ask, Device: testGPU, Slots: 1, Free: 1,
			Tiers: []record.Tier{record.Bronze}, Bench: bench,
		}
		_, err := wire.Call(t.Context(), dialer{v.testMesh, v.key.ID()}, v.gateway.cfg.Key.ID(), wire.Advertise,
			wire.AdvertRequest{Advert: sign(t, v.key, a)})
		if !wire.Is(err, wire.Invalid) || !strings.Contains(err.Error(), "bench") {
			t.Errorf("%s: %v, want a refusal that names the bench", name, err)
		}
	}
	if nodes := v.nodes(v.gateway); len(nodes) != 1 || len(nodes[0].Offer.Windows) != 1 {
		t.Errorf("got %+v, want only the first offer, which has a window", nodes)
	}
}

// serve returns an opener that reaches the RPCs of a gateway's fleet as the tenant, even if that gateway is not
// running.
func (c *testMesh) serve(g *Gateway) wire.Opener {
	own := &testMesh{t: c.t, mesh: c.mesh}
	g.fleet.Register(own.mux(g.env.Key))
	c.t.Cleanup(own.busy.Wait)
	return dialer{own, c.tenant.ID()}
}

// nodes returns the providers that a gateway lists.
func (c *testMesh) nodes(g *Gateway) (list []wire.NodeInfo) {
	c.t.Helper()
	for n, err := range wire.Stream(c.t.Context(), c.serve(g), g.env.ID, wire.Nodes, wire.NodesRequest{}) {
		if err != nil {
			c.t.Fatal(err)
		}
		list = append(list, n)
	}
	return list
}

var testGPU = record.Device{Model: "gpu", Speed: 1000}

func (v *fakeProvider) bid(_ context.Context, _ wire.Caller, q wire.Solicitation) (wire.BidReply, error) {
	n := v.bids.Add(1)
	if err := v.hook("bid", n); err != nil {
		return wire.BidReply{}, err
	}
	now := record.At(time.Now())
	b, err := record.Sign(v.key,
		record.Bid{Job: q.Job.Ref(), Device: testGPU, Ask: v.ask, Expires: now + 2000, Nonce: uint64(n),
			Window: record.Window{From: now - 1000, Until: now + env.Day}})
	return wire.BidReply{Bids: []record.Signed[record.Bid]{b}}, err
}

func (v *fakeProvider) start(
	_ context.Context, _ wire.Caller, q wire.StartRequest, send func(wire.LeaseEvent) error,
) error {
	if err := send(wire.LeaseEvent{Done: 1, Total: 2}); err != nil {
		return err
	}
	if err := v.hook("start", v.starts.Add(1)); err != nil {
		return err
	}
	manifest, _ := record.Encode(record.Manifest{Stdout: v.stdout})
	sealed, err := identity.NewSealer().Seal(manifest, wire.SealManifest, v.gateway.cfg.Key.PublicKey())
	if err != nil {
		return err
	}
	l := q.Lease.Value
	r := record.Receipt{Lease: q.Lease.Ref(), Job: l.Job, Shard: l.Shard, Attempt: l.Attempt,
		Inputs: record.Body{}.InputsRef(), Module: module.Ref,
		Outputs: blob.Sum(sealed), Device: testGPU, End: record.Exited,
		Usage: record.Usage{Meter: record.CPUTime, Work: 5e8}}
	v.tamper(&r)
	s, err := record.Sign(v.key, r)
	if err != nil {
		return err
	}
	return send(wire.LeaseEvent{Receipt: &s, Manifest: sealed})
}

var module = record.Blob{Ref: blob.Sum([]byte("module")), Size: 6}

// request returns a job ready to be submitted.
func (c *testMesh) request(retries uint32) wire.JobRequest {
	c.t.Helper()
	if _, err := c.blobs.PutBytes([]byte("module")); err != nil {
		c.t.Fatal(err)
	}
	c.gateway.Uploaded(c.tenant.ID(), module.Ref)
	plain, err := record.Encode(record.Body{Module: module, Seed: make([]byte, 32)})
	if err != nil {
		c.t.Fatal(err)
	}
	sealed, err := identity.NewSealer().Seal(plain, wire.SealBody, c.gateway.env.Key.PublicKey())
	if err != nil {
		c.t.Fatal(err)
	}
	return wire.JobRequest{Body: sealed,
		Job: sign(c.t, c.tenant, record.Job{Body: blob.Sum(sealed), Shards: 1, Tier: record.Bronze,
			MaxPrice: record.Credit / 2, MaxTotal: record.Credit, Retries: retries, Limits: record.Limits{Wall: 60_000},
			Expires: record.At(time.Now()) + 600_000, Nonce: make([]byte, 16), Delegate: c.gateway.env.Key.ID()})}
}

func (c *testMesh) submit(q wire.JobRequest) (wire.Admitted, error) {
	return wire.Call(c.t.Context(), dialer{c, c.tenant.ID()}, c.gateway.env.Key.ID(), wire.Submit, q)
}

// cancel cancels a job as its tenant.
func (c *testMesh) cancel(q wire.JobRequest) error {
	_, err := wire.Call(c.t.Context(), dialer{c, c.tenant.ID()}, c.gateway.env.Key.ID(), wire.Cancel,
		wire.CancelRequest{Cancel: sign(c.t, c.tenant, record.Cancel{Job: q.Job.Ref()})})
	return err
}

// count returns the number of a job's ledger entries of the given kind.
func (c *testMesh) count(q wire.JobRequest, kind record.EntryType) (n int) {
	c.t.Helper()
	for _, err := range wire.Stream(c.t.Context(), dialer{c, c.tenant.ID()}, c.gateway.env.Key.ID(), wire.Query,
		wire.QueryRequest{Job: q.Job.Ref(), Kind: kind}) {
		if err != nil {
			c.t.Fatal(err)
		}
		n++
	}
	return n
}

// end watches a job until it ends, and returns the kinds of its events and the last event.
func (c *testMesh) end(q wire.JobRequest) (kinds []wire.Kind, last wire.JobEvent) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 30*time.Second)
	defer cancel()
	for e, err := range wire.Stream(ctx, dialer{c, c.tenant.ID()}, c.gateway.env.Key.ID(), wire.Watch,
		wire.WatchRequest{Job: q.Job.Ref()}) {
		if err != nil {
			c.t.Fatalf("after %v: %v", kinds, err)
		}
		kinds, last = append(kinds, e.Kind), e
		if e.Kind == wire.Settled {
			last = e
		}
	}
	return kinds, last
}

func (c *testMesh) earned(id record.NodeID) record.Amount {
	c.t.Helper()
	b, err := wire.Call(c.t.Context(), dialer{c, c.tenant.ID()}, c.gateway.env.Key.ID(), wire.Balance,
		wire.BalanceRequest{Of: id})
	if err != nil {
		c.t.Fatal(err)
	}
	return b.Earned + b.Free
}

// The cheapest provider overstates its work, so its task is rerun on the other provider.
func TestOverstatedWorkIsNotPaid(t *testing.T) {
	c := newTestMesh(t)
	liar := &fakeProvider{ask: 1000, tamper: func(r *record.Receipt) { r.Usage.Work = 3600e9 }}
	honest := &fakeProvider{ask: 2000}
	liar.open(c)
	honest.open(c)
	q := c.request(1)
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	if _, last := c.end(q); last.Reason != record.Finished {
		t.Errorf("ended with %v, %v", last.Reason, last.Err)
	}
	if liar.starts.Load() != 1 || c.earned(liar.key.ID()) != 0 || c.earned(honest.key.ID()) == 0 {
		t.Errorf("the dishonest provider ran %d times and earned %v; the honest one earned %v",
			liar.starts.Load(), c.earned(liar.key.ID()), c.earned(honest.key.ID()))
	}
}

// When a provider's stream breaks, the gateway reattaches to the run instead of leasing the task again.
func TestGatewayReattachesAfterBrokenStream(t *testing.T) {
	c := newTestMesh(t)
	v := &fakeProvider{ask: 1000, hook: func(rpc string, n int64) error {
		if rpc == "start" && n < 3 {
			return wire.Refuse(wire.Unavailable, "broken")
		}
		return nil
	}}
	v.open(c)
	q := c.request(0)
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	if kinds, last := c.end(q); last.Reason != record.Finished {
		t.Errorf("ended with %v after %v", last.Reason, kinds)
	}
}

// A tenant can close its job by writing directly to the ledger, without telling the gateway. The gateway must notice
// this and stop assigning the job's tasks.
func TestClosedByTenant(t *testing.T) {
	c := newTestMesh(t)
	q := c.request(50)
	closed := make(chan struct{})
	v := &fakeProvider{ask: 1000, hook: func(rpc string, n int64) error {
		if rpc == "bid" && n == 1 {
			defer close(closed)
			ref := q.Job.Ref()
			c.append(record.Entry{
				Kind: record.TypeClose, Idem: record.Ref{9}, Close: &record.Close{Job: ref, Why: record.ByTenant},
			})
		}
		return nil
	}}
	v.open(c)
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	<-closed
	if kinds, last := c.end(q); last.Kind != wire.Ended || last.Reason != record.ByTenant {
		t.Errorf("ended with %v after %v", last.Reason, kinds)
	}
	if n := v.starts.Load(); n > 1 {
		t.Errorf("%d runs of a closed job", n)
	}
	if b := c.earned(c.tenant.ID()); b != 5*record.Credit {
		t.Errorf("the tenant has %v", b)
	}
}

// A job that is cancelled while bids are being collected gets no lease.
func TestCancelDuringAuction(t *testing.T) {
	c := newTestMesh(t)
	q := c.request(0)
	v := &fakeProvider{ask: 1000, hook: func(rpc string, _ int64) error {
		if rpc != "bid" {
			return nil
		}
		return c.cancel(q)
	}}
	v.open(c)
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	if kinds, last := c.end(q); last.Reason != record.ByTenant || v.starts.Load() != 0 {
		t.Errorf("ended with %v after %v and %d runs", last.Reason, kinds, v.starts.Load())
	}
}

// cancellingProvider returns a provider that cancels its own job. On a Start RPC it runs the given callback, cancels
// the job with the tenant's key, and blocks until it receives a Stop RPC.
func (c *testMesh) cancellingProvider(q wire.JobRequest, first func()) *fakeProvider {
	v := &fakeProvider{ask: 1000, tamper: func(r *record.Receipt) { r.End = record.Cancelled }}
	v.hook = func(rpc string, _ int64) error {
		if rpc != "start" {
			return nil
		}
		first()
		if err := c.cancel(q); err != nil {
			return err
		}
		for v.stops.Load() == 0 {
			if c.t.Context().Err() != nil {
				return c.t.Context().Err()
			}
			time.Sleep(time.Millisecond)
		}
		return nil
	}
	return v
}

// If a job is cancelled just as its task starts, the task must still be stopped.
func TestCancelBeforeStart(t *testing.T) {
	c := newTestMesh(t)
	q := c.request(0)
	v := c.cancellingProvider(q, func() {})
	v.open(c)
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	if _, last := c.end(q); last.Kind != wire.Ended || v.stops.Load() == 0 {
		t.Errorf("ended with %v after %d stops", last.Reason, v.stops.Load())
	}
	// The lease races with the cancellation. The run is paid only if its lease reached the ledger first.
	if leased, paid := c.count(q, record.TypeLease) == 1, c.earned(v.key.ID()) > 0; leased != paid {
		t.Errorf("lease logged: %v, work paid: %v; want them equal", leased, paid)
	}
}

// Concurrent submissions of the same job all succeed and open a single escrow.
func TestConcurrentSubmitOpensOneEscrow(t *testing.T) {
	c := newTestMesh(t)
	q := c.request(0)
	var wg sync.WaitGroup
	for range 30 {
		wg.Go(func() {
			if a, err := c.submit(q); err != nil || a.Job != q.Job.Ref() {
				t.Errorf("submit: %+v, %v", a, err)
			}
		})
	}
	wg.Wait()
	if n := c.gateway.Busy(); n != 1 {
		t.Errorf("%d jobs", n)
	}
	if b := c.earned(c.tenant.ID()); b != 4*record.Credit {
		t.Errorf("the tenant has %v left", b)
	}
}

// Invalid jobs are rejected and cost the tenant nothing.
func TestInvalidJobsAreRejected(t *testing.T) {
	c := newTestMesh(t)
	now := record.At(time.Now())
	for name, tc := range map[string]struct {
		change func(*record.Job)
		code   wire.Code
	}{
		"no shard":                    {func(j *record.Job) { j.Shards = 0 }, wire.Invalid},
		"too many shards":             {func(j *record.Job) { j.Shards = joblimits.MaxTasks + 1 }, wire.Invalid},
		"expired":                     {func(j *record.Job) { j.Expires = now - 1 }, wire.Invalid},
		"expiry too far ahead":        {func(j *record.Job) { j.Expires = 1<<63 - 1 }, wire.Invalid},
		"time limit too long":         {func(j *record.Job) { j.Limits.Wall = 1<<64 - 1 }, wire.Invalid},
		"retention too long":          {func(j *record.Job) { j.Retention = 1<<63 - 1 }, wire.Invalid},
		"negative retention":          {func(j *record.Job) { j.Retention = -1 }, wire.Invalid},
		"another gateway as delegate": {func(j *record.Job) { j.Delegate = c.tenant.ID() }, wire.Denied},
		"insufficient funds":          {func(j *record.Job) { j.MaxTotal = 6 * record.Credit }, wire.Funds},
		"another body":                {func(j *record.Job) { j.Body[0]++ }, wire.Invalid},
	} {
		q := c.request(0)
		j := q.Job.Value
		tc.change(&j)
		q.Job = sign(t, c.tenant, j)
		if _, err := c.submit(q); !wire.Is(err, tc.code) {
			t.Errorf("%s: %v", name, err)
		}
		if n := c.count(q, record.TypeJob); n != 0 {
			t.Errorf("%s: %d escrows were opened", name, n)
		}
	}
	if b := c.earned(c.tenant.ID()); b != 5*record.Credit {
		t.Errorf("the tenant has %v left", b)
	}
}

// The gateway limits the number of open jobs and tasks per tenant. Jobs that have ended do not count towards the
// limit.
func TestTenantLoadIsLimited(t *testing.T) {
	c := newTestMesh(t)
	q := c.request(0)
	id := c.tenant.ID()
	c.gateway.jobs.loads[id] = load{jobs: maxJobs}
	if _, err := c.submit(q); !wire.Is(err, wire.Funds) {
		t.Errorf("too many jobs: %v", err)
	}
	c.gateway.jobs.loads[id] = load{tasks: maxWaiting}
	if _, err := c.submit(q); !wire.Is(err, wire.Funds) {
		t.Errorf("too many tasks: %v", err)
	}
	c.gateway.jobs.loads[id] = load{}
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	if err := c.cancel(q); err != nil {
		t.Fatal(err)
	}
	c.end(q)
	c.gateway.jobs.mu.Lock()
	defer c.gateway.jobs.mu.Unlock()
	if l := c.gateway.jobs.loads[id]; l.jobs != 0 || l.tasks != 0 {
		t.Errorf("after the end: %+v", l)
	}
}

func newKey(t testing.TB) identity.Key {
	t.Helper()
	k, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func sign[T record.Record](t testing.TB, k identity.Key, v T) record.Signed[T] {
	t.Helper()
	s, err := record.Sign(k, v)
	if err != nil {
		t.Fatal(err)
	}
	return s
}
