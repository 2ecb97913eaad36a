// Package fleet is a gateway's view of the providers. It keeps the order book, collects bids and picks the winners,
// and answers quotes. It runs the packages claims, region and uptime on copies of the order book's facts.
//
// A Service is safe for concurrent use. It calls Jobs without holding a lock, so a caller may hold a job's lock.
package fleet

import (
	"context"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/gateway/internal/claims"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/region"
	"idlemesh/mesh/gateway/internal/reservation"
	"idlemesh/mesh/gateway/internal/rtt"
	"idlemesh/mesh/gateway/internal/uptime"
	"idlemesh/mesh/gateway/internal/work"
	"idlemesh/mesh/market"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// Jobs is what the service needs from the job supervisor.
type Jobs interface {
	// Demand returns the waiting tasks of a job that the gateway supervises. It returns false if there are none.
	Demand(job record.Ref) (Demand, bool)
	// Waiting returns the terms of at most limit jobs that match and have a waiting task.
	Waiting(match func(record.Job) bool, limit int) []record.Job
}

// Blobs is the part of the blob store that the service reads modules from.
type Blobs interface {
	Bytes(ref record.Ref, max int64) ([]byte, error)
}

// Config configures a Service. All fields are required.
type Config struct {
	Jobs         Jobs
	Blobs        Blobs
	Reservations *reservation.Service
	RTTs         *rtt.Service
	// Patience is how long after the start a job that no provider matches waits instead of failing.
	Patience time.Duration
	// SingleNode says whether the gateway's own node is the only provider that there will be.
	SingleNode bool
}

// A Service holds the providers of one gateway.
type Service struct {
	env          *env.Env
	jobs         Jobs
	reservations *reservation.Service
	rtts         *rtt.Service
	changed      chan struct{} // signals that the book may have new rounds
	isSingleNode bool          // No provider on another machine will ever connect.

	// These parts reach the order book only through a bookView. Their own locks may be taken under mu.
	quotes   *quoter
	routes   *router
	feeds    *advertFeeds
	devices  *claims.Tester
	regions  *region.Locator
	reporter *claims.Reporter
	uptime   *uptime.Tracker
	journal  *auction.Journal
	warm     warmTable
	modules  moduleTable
	admitted admissions
	owing    owingTable

	mu         sync.Mutex
	book       *market.Book
	offers     map[record.NodeID]offer
	verdicts   []follower.Entry // upheld challenges whose provider has not been looked up yet
	owners     account.Owners
	entries    uint64 // number of ledger entries applied to the order book and the node owners
	runHistory map[program]market.RunHistory
	leaseTime  record.Millis // moving average of lease durations
	badges     *badge.Book
	subjects   map[record.NodeID]*subject // the providers in offers
}

// New returns a service without providers.
func New(e *env.Env, c Config) *Service {
	book := market.NewBook(e.MeshFile.Params, record.Span(c.Patience))
	if c.SingleNode {
		book.SetSingleNode()
	}
	f := &Service{
		env: e, jobs: c.Jobs, reservations: c.Reservations, rtts: c.RTTs, changed: make(chan struct{}, 1),
		isSingleNode: c.SingleNode,
		reporter:     claims.NewReporter(e.Ledger, e.Log),
		journal:      &auction.Journal{Dir: e.Path("auctions")},
		modules:      moduleTable{blobs: c.Blobs},
		admitted:     admissions{env: e},
		book:         book,
		offers:       map[record.NodeID]offer{},
		runHistory:   map[program]market.RunHistory{},
		badges:       badge.NewOnDisk(e.MeshFile, e.Path(leaseIndex)),
		subjects:     map[record.NodeID]*subject{},
	}
	book.SetRoster(roster{&f.owners})
	view := bookView{f}
	f.quotes = &quoter{
		env: e, book: view, rtts: c.RTTs, graceUntil: e.Now() + record.Span(c.Patience), offered: make(chan struct{}),
	}
	f.routes = &router{env: e, book: view}
	f.feeds = &advertFeeds{env: e, book: view, all: map[record.NodeID]*advertFeed{}}
	f.devices = claims.NewTester(e, view, f.reporter.Report)
	f.regions = region.New(e, region.Config{Providers: view, Samples: c.RTTs, Report: f.reporter.Report})
	f.uptime = uptime.New(e, e.Ledger, view)
	return f
}

// UseEndpoint lets the endpoint summon providers, and the service tell apart providers that share a key. It must be
// called before requests are served.
func (f *Service) UseEndpoint(e *transport.Endpoint) {
	f.routes.endpoint = e
	e.SetSummoner(f.routes.summon)
}

// Register registers the RPCs of adverts, quotes, auction records and vacancies.
func (f *Service) Register(m *wire.Mux) {
	wire.Handle(m, wire.Advertise, f.advertise)
	wire.Handle(m, wire.SharedFeatures, f.sharedFeatures)
	wire.Handle(m, wire.AdvertiseFeatures, f.advertiseFeatures)
	wire.Handle(m, wire.AdvertiseDevices, f.advertiseFeatures)
	wire.HandleStream(m, wire.Adverts, f.feeds.serveAdverts)
	wire.Handle(m, wire.Proxy, f.routes.proxy)
	wire.HandleStream(m, wire.Nodes, f.nodes)
	wire.HandleStream(m, wire.NodeDevices, f.nodeDevices)
	wire.HandleStream(m, wire.Releases, f.releases)
	wire.Handle(m, wire.Benchmarks, f.benchmarks)
	wire.Handle(m, wire.Quote, f.quotes.quote)
	wire.HandleStream(m, wire.Offers, f.quotes.listOffers)
	wire.HandleStream(m, wire.DeviceOffers, f.quotes.listDeviceOffers)
	wire.HandleStream(m, wire.Outlook, f.quotes.outlook)
	wire.Handle(m, wire.Nearest, f.quotes.nearest)
	wire.HandleStream(m, wire.Auctions, f.listAuctions)
	wire.HandleStream(m, wire.Vacancies, f.quotes.vacancies)
}

// Apply updates the service with the next ledger entry. The supervisor reports leases with LeaseBegan and LeaseEnded.
func (f *Service) Apply(e follower.Entry) {
	f.applyToBook(e)
	f.applyEvidence(e)
	if e.Own != nil && e.Own.Node == nil {
		f.admitted.reset()
	}
}

// applyToBook follows node ownership, bans, directives and the verdicts of disputes.
func (f *Service) applyToBook(e follower.Entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.owners.Apply(e.By, e.Time, e.Entry):
		f.entries = e.Index + 1
		for id := range f.offers {
			f.describeLocked(id)
		}
	case e.Resolve != nil && e.Resolve.Verdict == record.Upheld:
		f.verdicts, f.entries = append(f.verdicts, e), e.Index+1
	}
}

// Run tests providers' claims and measures their uptime until ctx is cancelled.
func (f *Service) Run(ctx context.Context) {
	work.All(ctx, f.reporter.Run, f.uptime.Run, work.Every(time.Second, f.testClaims))
}

// Close closes the auction records. No auction may run afterwards.
func (f *Service) Close() error {
	f.currentBadges().Close()
	return f.journal.Close()
}

// Expire removes the adverts, cache entries and auction records whose time is over.
func (f *Service) Expire(now record.Millis) {
	f.warm.expire(now)
	f.expireOffers(now)
	if err := f.journal.Expire(now); err != nil {
		f.env.Log.Warn("cannot remove old auction records", "err", err)
	}
}

// Refresh passes the current mesh parameters to the order book, so that new leases respect any change in the
// price ceiling. It also lowers the reputation of providers that have lost a dispute.
func (f *Service) Refresh(ctx context.Context) {
	f.mu.Lock()
	f.book.SetParams(f.env.Params())
	for id := range f.offers { // The parameters may have changed.
		f.weighLocked(id, f.env.Now())
	}
	verdicts := slices.Clone(f.verdicts)
	f.mu.Unlock()
	for _, v := range verdicts {
		for e, err := range f.env.Ledger.Query(ctx, wire.QueryRequest{
			Lease: v.Resolve.Lease, Kind: record.TypeLease, Limit: 1,
		}) {
			if err == nil { // on error, the next update retries
				f.withBook(func(b *market.Book) {
					b.Resolved(v.Time, e.Lease.Value.Bid.By(), v.Entry)
					f.verdicts = slices.DeleteFunc(f.verdicts, func(x follower.Entry) bool {
						return x.Index == v.Index
					})
				})
			}
			break
		}
	}
}

// withBook calls do under the service's lock.
func (f *Service) withBook(do func(*market.Book)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do(f.book)
}
