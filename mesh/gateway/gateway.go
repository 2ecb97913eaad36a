// Package gateway admits tenants' jobs, auctions their tasks and sees each job
// through to its settlement.
//
// It has no rule of its own: mesh/market says who wins and who waits, mesh/plan
// what a job still needs, ledger/account what anybody is paid. What it knows of jobs,
// tasks and leases follows from the ledger's log, entry by entry (apply), so that
// starting again is the same as running.
//
// A job's way: submit, schedule, auction, runAttempt, settle. Locks are taken in the order
// follower, job, any other.
package gateway

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/auction"
	"idlemesh/mesh/author"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// Blobs keeps what tenants upload; *blob.Store is one.
type Blobs interface {
	// PutAll stores blobs, durably, and keeps them until then.
	PutAll(until record.Millis, blobs ...[]byte) ([]record.Ref, error)
	// Bytes returns a blob of at most max bytes.
	Bytes(ref record.Ref, max int64) ([]byte, error)
	// Size returns how long a blob that is here is.
	Size(ref record.Ref) (int64, bool)
	// Fetch brings a blob here from one of its holders.
	Fetch(ctx context.Context, ref record.Ref, size int64, progress func(int64), holders ...record.NodeID) error
	// PinAll keeps blobs at least until then.
	PinAll(until record.Millis, refs ...record.Ref) error
}

// Config shapes a Gateway.
type Config struct {
	// Required.
	Key    identity.Key
	Mesh   record.Mesh
	Open   wire.Opener
	Author *author.Author
	Blobs  Blobs

	// Dir keeps, for this gateway alone, where tasks can go on from after a restart, its auctions, and
	// what it has measured of reservations. Empty means that it forgets.
	Dir string
	// Auditor replays tasks that left a transcript. Zero means that nobody does.
	Auditor record.PublicKey
	// RTT returns the round trip to a peer as this node's connections measure it.
	// Nil means that it is unknown.
	RTT func(record.NodeID) (time.Duration, bool)
	// Patience is how long a job whose needs nobody meets waits for a provider
	// after the gateway has started. Zero means 15 seconds.
	Patience time.Duration
	// Quota is how many bytes are kept for one account: its uploads, and what its jobs
	// name and leave. Zero means 5 GiB.
	Quota int64
	// Now tells the time. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// path is that of a file in Dir, empty without one.
func (c Config) path(name string) string {
	if c.Dir == "" {
		return ""
	}
	return filepath.Join(c.Dir, name)
}

// A Gateway is safe for concurrent use.
type Gateway struct {
	cfg    Config
	sealer *identity.Sealer
	opener *identity.Opener
	ready  chan struct{} // closed once the log has been read to its end
	work   workers

	log      *follower
	jobs     *jobTable
	market   *exchange
	storage  *storage
	vouchers pendingVouchers
	journal  *auction.Journal
	bookings bookingTable
}

// New returns a gateway of c.Mesh.
func New(c Config) (*Gateway, error) {
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.RTT == nil {
		c.RTT = func(record.NodeID) (time.Duration, bool) { return 0, false }
	}
	c.Patience = cmp.Or(c.Patience, 15*time.Second)
	c.Quota = cmp.Or(c.Quota, 5<<30)
	c.Log = cmp.Or(c.Log, slog.Default())
	opener, err := identity.NewOpener(c.Key)
	if err != nil {
		return nil, fmt.Errorf("gateway: %w", err)
	}
	g := &Gateway{cfg: c, sealer: identity.NewSealer(), opener: opener, ready: make(chan struct{}),
		jobs: newJobTable(), market: newExchange(c), storage: newStorage(), vouchers: pendingVouchers{to: map[record.NodeID][]record.Raw{}}}
	g.journal = &auction.Journal{Dir: c.path("auctions")}
	g.log = newFollower(c, g.apply)
	return g, nil
}

// Register answers a gateway's verbs.
func (g *Gateway) Register(m *wire.Mux) {
	wire.Handle(m, wire.Submit, g.submit)
	wire.HandleStream(m, wire.Watch, g.watch)
	wire.HandleStream(m, wire.Jobs, g.list)
	wire.HandleStream(m, wire.Tasks, g.tasks)
	wire.Handle(m, wire.Cancel, g.cancel)
	wire.Handle(m, wire.Request, g.request)
	wire.Handle(m, wire.Quote, g.quote)
	wire.Handle(m, wire.Advertise, g.advertise)
	wire.HandleStream(m, wire.Offers, g.listOffers)
	wire.HandleStream(m, wire.Nodes, g.nodes)
	wire.HandleStream(m, wire.Auctions, g.listAuctions)
	wire.HandleStream(m, wire.Outlook, g.outlook)
	wire.HandleStream(m, wire.Vacancies, g.vacancies)
	wire.Handle(m, wire.Book, g.book)
}

// Owner returns who owns a job; it is the Mux's Owner. Anybody may make a gateway ask that,
// so of a job that is not in memory no more is read than its first entry.
func (g *Gateway) Owner(ctx context.Context, ref record.Ref) (record.NodeID, error) {
	if err := g.await(ctx); err != nil {
		return record.NodeID{}, err
	}
	if j := g.jobs.get(ref); j != nil {
		return j.signed.By(), nil
	}
	for e, err := range g.log.query(ctx, wire.QueryRequest{Job: ref, Kind: record.TypeJob, Limit: 1}) {
		if err != nil {
			return record.NodeID{}, err
		}
		return e.Job.By(), nil
	}
	return record.NodeID{}, errNoJob()
}

// await returns once the jobs of the log are known.
func (g *Gateway) await(ctx context.Context) error {
	select {
	case <-g.ready:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Run follows the log and places tasks until ctx ends; then it waits for those in hand.
func (g *Gateway) Run(ctx context.Context) error {
	defer g.journal.Close()
	g.work.open(ctx)
	defer g.work.close()
	if err := retry(ctx, isUnavailable, func() error { return g.log.sync(ctx) }); ctx.Err() != nil {
		return nil
	} else if err != nil {
		return fmt.Errorf("gateway: read the log: %w", err)
	}
	g.updateMarket(ctx)
	close(g.ready)
	g.work.Go(g.log.follow)
	g.work.every(250*time.Millisecond, func(context.Context) { g.review() })
	g.work.every(time.Second, func(context.Context) { g.preempt(); g.attendBookings() })
	g.work.every(time.Minute, func(ctx context.Context) { g.sweep(g.now()); g.updateMarket(ctx) })
	g.work.every(time.Minute, g.fetchPending)
	if len(g.cfg.Mesh.Gateways) > 1 {
		g.work.Go(g.watchGateways)
	}
	for g.review(); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-g.market.changed:
		}
		for _, s := range g.market.next(g.now()) {
			g.work.Go(func(ctx context.Context) { g.auction(ctx, round{Step: s}) })
		}
	}
}

// sweep forgets what has expired.
func (g *Gateway) sweep(now record.Millis) {
	g.storage.expire(now)
	g.jobs.expire(now)
	g.market.expire(now)
	g.dropSavedStates()
	if err := g.journal.Expire(now); err != nil {
		g.cfg.Log.Warn("old auctions", "err", err)
	}
}

// Busy reports how many of its jobs have not ended.
func (g *Gateway) Busy() int { return len(g.jobs.with(supervising)) }

func (g *Gateway) now() record.Millis { return record.At(g.cfg.Now()) }

// seal encodes v for the holders of some keys.
func (g *Gateway) seal(v any, purpose string, to ...record.PublicKey) ([]byte, error) {
	plain, err := record.Encode(v)
	if err != nil {
		return nil, err
	}
	return g.sealer.Seal(plain, purpose, to...)
}

// unseal decodes what was sealed to this gateway.
func (g *Gateway) unseal(sealed []byte, purpose string, v any) error {
	plain, err := g.opener.Open(sealed, purpose)
	if err != nil {
		return err
	}
	return record.Decode(plain, v)
}

// unsealBlob is unseal of a blob that is here, of at most so many bytes.
func (g *Gateway) unsealBlob(ref record.Ref, most int64, purpose string, v any) error {
	sealed, err := g.cfg.Blobs.Bytes(ref, most)
	if err != nil {
		return err
	}
	return g.unseal(sealed, purpose, v)
}
