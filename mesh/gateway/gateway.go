// Package gateway admits tenants' jobs, auctions their tasks and supervises each job until it is settled.
//
// The rules live elsewhere: mesh/market decides who wins and who waits, mesh/plan what a job still needs, and
// ledger/account what each party is paid. The gateway is event-sourced: the state of jobs, tasks and leases is
// derived from ledger entries (see apply), so recovery after a restart uses the same code as normal operation.
//
// A job names standby gateways, which copy its data (see replicate.go) and take over if its supervisor fails (see
// standby.go). Any gateway can answer a tenant's questions about any job.
//
// A job passes through submit, scheduleLocked, auction, runAttempt and settle. A Gateway is safe for concurrent use.
// The lock order is follower, then job, then any other.
package gateway

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/auction"
	"idlemesh/mesh/author"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/internal/gossip"
	"idlemesh/mesh/wire"
)

// Blobs stores tenants' uploads and task outputs. *blob.Store implements it.
type Blobs interface {
	// PutAll stores blobs durably and retains them until the given time.
	PutAll(until record.Millis, blobs ...[]byte) ([]record.Ref, error)
	// Bytes returns a blob of at most max bytes.
	Bytes(ref record.Ref, max int64) ([]byte, error)
	// Size returns the size of a blob, and whether it is stored locally.
	Size(ref record.Ref) (int64, bool)
	// Fetch downloads a blob from one of its holders.
	Fetch(ctx context.Context, ref record.Ref, size int64, progress func(int64), holders ...record.NodeID) error
	// PinAll retains blobs at least until the given time.
	PinAll(until record.Millis, refs ...record.Ref) error
}

// Config configures a Gateway.
type Config struct {
	// These fields are required.
	Key    identity.Key
	Mesh   record.Mesh
	Open   wire.Opener
	Author *author.Author
	Blobs  Blobs

	// Dir is the gateway's private directory for its checkpoint, task snapshot records, auction records and
	// reservation measurements. Empty means that none of these survive a restart.
	Dir string
	// Auditor is the key of the node that replays tasks with transcripts. Zero disables audits.
	Auditor record.PublicKey
	// Checker recomputes tasks on this node's CPU. If it is nil, no result is checked.
	Checker *check.Runner
	// RTT returns the measured round-trip time to a peer. Nil means that it is unknown.
	RTT func(record.NodeID) (time.Duration, bool)
	// Patience is the grace period after the gateway starts, during which a job that no provider matches waits
	// instead of failing. Zero means 15 seconds.
	Patience time.Duration
	// Quota limits the bytes stored per account, counting its uploads and its jobs' inputs and outputs. Zero means 5
	// GiB.
	Quota int64
	// Now returns the current time. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// path returns the path of a file in Dir, or "" if Dir is not set.
func (c *Config) path(name string) string {
	if c.Dir == "" {
		return ""
	}
	return filepath.Join(c.Dir, name)
}

// A Gateway admits and supervises jobs. It is safe for concurrent use.
type Gateway struct {
	cfg    Config
	sealer *identity.Sealer
	opener *identity.Opener
	ready  chan struct{} // closed once the gateway has caught up with the ledger
	work   workers
	picker *wire.Picker
	peers  peerHealth
	gossip *gossip.Detector // set by Register
	feeds  advertFeeds
	// The upgradedTo field holds the feature level of the last Upgrade entry, or zero if there is none.
	upgradedTo atomic.Uint32
	// The listed map holds the IDs of the gateways in the membership entries applied so far.
	listed sync.Map
	// The admitted map holds, for each provider that the keepers have confirmed as a member, until when that counts.
	admitted sync.Map

	log      *follower
	jobs     *jobTable
	market   *exchange
	storage  *storage
	copies   *copyQueue
	claims   *claimTable
	checks   *checkTable
	uploads  *uploadLog
	warm     warmTable
	latency  *latencyTable
	vouchers pendingVouchers
	journal  *auction.Journal
	bookings bookingTable

	published publicationTable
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
	picker := wire.PickerOf(c.Open)
	c.Open = picker
	opener, err := identity.NewOpener(c.Key)
	if err != nil {
		return nil, fmt.Errorf("gateway: %w", err)
	}
	g := &Gateway{cfg: c, sealer: identity.NewSealer(), opener: opener, ready: make(chan struct{}),
		jobs: newJobTable(), market: newExchange(c), storage: newStorage(), copies: newCopyQueue(),
		claims: newClaimTable(), picker: picker, peers: peerHealth{downSince: map[record.NodeID]time.Time{}},
		feeds:    advertFeeds{all: map[record.NodeID]*advertFeed{}},
		vouchers: pendingVouchers{to: map[record.NodeID][]record.Raw{}}}
	g.latency = newLatencyTable()
	g.checks = newCheckTable()
	g.journal = &auction.Journal{Dir: c.path("auctions")}
	g.log = newFollower(c, g.apply)
	g.uploads = openUploadLog(c.path(uploadsDir))
	g.loadTombstones()
	g.loadPublications()
	return g, nil
}

// Register registers the gateway's RPC handlers on m.
func (g *Gateway) Register(m *wire.Mux) {
	wire.Handle(m, wire.Submit, g.submit)
	wire.HandleStream(m, wire.Watch, g.watch)
	wire.HandleStream(m, wire.Jobs, g.list)
	wire.HandleStream(m, wire.Tasks, g.tasks)
	wire.Handle(m, wire.Cancel, g.cancel)
	wire.Handle(m, wire.Erase, g.erase)
	wire.Handle(m, wire.Opening, g.showOpening)
	wire.Handle(m, wire.Request, g.request)
	wire.Handle(m, wire.Quote, g.quote)
	wire.Handle(m, wire.Advertise, g.advertise)
	wire.Handle(m, wire.AdvertiseFeatures, g.advertiseFeatures)
	wire.Handle(m, wire.AdvertiseDevices, g.advertiseFeatures)
	wire.HandleStream(m, wire.Releases, g.releases)
	wire.HandleStream(m, wire.Offers, g.listOffers)
	wire.HandleStream(m, wire.Nodes, g.nodes)
	wire.HandleStream(m, wire.DeviceOffers, g.listDeviceOffers)
	wire.HandleStream(m, wire.NodeDevices, g.nodeDevices)
	wire.HandleStream(m, wire.Auctions, g.listAuctions)
	wire.HandleStream(m, wire.Outlook, g.outlook)
	wire.HandleStream(m, wire.Vacancies, g.vacancies)
	wire.Handle(m, wire.Book, g.book)
	wire.Handle(m, wire.Publish, g.publishModel)
	wire.Handle(m, wire.Unpublish, g.unpublishModel)
	wire.HandleStream(m, wire.Publications, g.listPublications)
	wire.Handle(m, wire.Benchmarks, g.benchmarks)
	wire.HandleStream(m, wire.Adverts, g.serveAdverts)
	g.gossip = gossip.New(gossip.Config{Self: g.log.self, Picker: g.picker, Ready: g.upToDate, Report: g.peers.report,
		Members: func() []record.NodeID { return wire.IDs(g.mesh().Gateways) }, Log: g.cfg.Log}, m)
}

// Owner returns the tenant of a job, for use as wire.Mux.Owner. Any peer can trigger this lookup, so it must be
// cheap: for a job that is not in memory, it reads only the job's first ledger entry.
func (g *Gateway) Owner(ctx context.Context, ref record.Ref) (record.NodeID, error) {
	if err := g.awaitReady(ctx); err != nil {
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

// awaitReady blocks until the gateway has caught up with the ledger. If that takes long and another gateway is ready,
// it returns Unavailable, so that the caller fails over. Below LevelFailover, callers cannot do that.
func (g *Gateway) awaitReady(ctx context.Context) error {
	for {
		select {
		case <-g.ready:
			return nil
		default:
		}
		select {
		case <-g.ready:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Second):
			if up, _ := g.peers.list(); len(up) > 0 && g.level() >= record.LevelFailover {
				return &wire.Error{Code: wire.Unavailable, Text: "the gateway is still reading the ledger",
					Next: "try again"}
			}
		}
	}
}

// Run follows the ledger and places tasks until ctx is cancelled, then waits for its goroutines to stop.
func (g *Gateway) Run(ctx context.Context) error {
	defer g.journal.Close()
	g.work.open(ctx)
	defer g.work.close()
	g.work.Go(g.monitorPeers)
	covered, err := g.catchUp(ctx)
	if ctx.Err() != nil {
		return nil
	} else if err != nil {
		return fmt.Errorf("gateway: read the log: %w", err)
	}
	g.updateMarket(ctx)
	g.renewPublications(ctx)
	close(g.ready)
	g.work.Go(g.log.follow)
	g.work.Go(func(ctx context.Context) { g.keepCheckpoints(ctx, covered) })
	g.work.every(250*time.Millisecond, func(context.Context) { g.scheduleAll() })
	g.work.every(time.Second, func(context.Context) { g.preempt(); g.superviseBookings() })
	g.work.every(time.Minute, func(ctx context.Context) { g.sweep(g.now()); g.updateMarket(ctx) })
	g.work.every(time.Second, g.resumeDeferredCopies)
	g.work.every(time.Second, g.testClaims)
	g.work.Go(g.writeResults)
	g.work.Go(g.trackUptime)
	g.work.Go(g.standBy)
	g.work.every(time.Minute, g.endFindings)
	g.work.every(time.Hour, g.renewPublications)
	for range checkWorkers {
		g.work.Go(g.runChecks)
	}
	for g.scheduleAll(); ; {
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

// catchUp applies the log from the checkpoint on, and returns the number of entries that the checkpoint covers.
func (g *Gateway) catchUp(ctx context.Context) (covered uint64, err error) {
	err = retry(ctx, isUnavailable, func() (err error) {
		covered, err = g.restore(ctx)
		return err
	})
	if err != nil {
		return 0, err
	}
	return covered, retry(ctx, isUnavailable, func() error { return g.log.sync(ctx) })
}

// sweep removes expired state.
func (g *Gateway) sweep(now record.Millis) {
	g.storage.expire(now)
	g.warm.expire(now)
	g.claims.expire(now)
	g.checks.expire(now)
	g.uploads.expire(now)
	g.loadTombstones()
	g.jobs.expire(now)
	g.market.expire(now)
	g.dropSavedStates()
	if err := g.journal.Expire(now); err != nil {
		g.cfg.Log.Warn("cannot remove old auction records", "err", err)
	}
}

// Busy returns the number of open jobs that the gateway supervises.
func (g *Gateway) Busy() int { return len(g.jobs.withRole(supervising)) }

func (g *Gateway) now() record.Millis { return record.At(g.cfg.Now()) }

// seal encodes v and encrypts it for the given keys.
func (g *Gateway) seal(v any, purpose string, to ...record.PublicKey) ([]byte, error) {
	plain, err := record.Encode(v)
	if err != nil {
		return nil, err
	}
	return g.sealer.Seal(plain, purpose, to...)
}

// unseal decrypts a message that was sealed to this gateway and decodes it into v.
func (g *Gateway) unseal(sealed []byte, purpose string, v any) error {
	plain, err := g.opener.Open(sealed, purpose)
	if err != nil {
		return err
	}
	return record.Decode(plain, v)
}

// unsealBlob unseals a locally stored blob of at most limit bytes.
func (g *Gateway) unsealBlob(ref record.Ref, limit int64, purpose string, v any) error {
	sealed, err := g.cfg.Blobs.Bytes(ref, limit)
	if err != nil {
		return err
	}
	return g.unseal(sealed, purpose, v)
}
