// Package rendezvous connects the parties of a gateway's jobs to each other. It introduces peers for hole punching,
// relays their packets where that fails, tracks which providers hold an input, and links the tasks of a pool.
//
// A Service is safe for concurrent use. It calls no other service under its lock.
package rendezvous

import (
	"context"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// Jobs is what the service needs from the job supervisor.
type Jobs interface {
	// HasJobs reports whether the gateway supervises an open job of a tenant.
	HasJobs(tenant record.NodeID) bool
	// ServiceLeases returns the running leases of a job, which must be an open service.
	ServiceLeases(ctx context.Context, job record.Ref) ([]wire.Route, error)
	// CountCalls adds the calls that a tenant reports to its job's statistics.
	CountCalls(ctx context.Context, report wire.RoutesRequest) error
	// Running describes a job. The result has no leases unless this gateway supervises some.
	Running(job record.Ref) Running
	// AllRunning describes the supervised jobs of the tenants that match.
	AllRunning(match func(tenant record.NodeID) bool) []Running
}

// Running is a copy of the facts about a job that say who holds its inputs.
type Running struct {
	Tenant record.NodeID
	Blobs  []record.Blob
	Leases []wire.Route
}

// Providers is what the service needs from the fleet.
type Providers interface {
	HasAdvert(record.NodeID) bool
	Features(record.NodeID) record.Features
}

// Reservations is what the service needs to know about reserved nodes.
type Reservations interface {
	PromisesLatency(record.NodeID) bool
}

// A Service sets up the paths of one gateway.
type Service struct {
	env          *env.Env
	jobs         Jobs
	providers    Providers
	reservations Reservations
	endpoint     *transport.Endpoint // set before the first RPC

	pingLimits *lru.Cache[record.NodeID, *rate.Limiter] // by tenant
	funded     *lru.Cache[record.NodeID, record.Millis] // time until which a tenant counts as having credits

	mu      sync.Mutex
	tenants map[record.NodeID]*pathUsage
	relays  int
	pruned  time.Time
	pools   map[record.Ref]*Pool // pools whose hub a provider runs or has been offered, by job
}

// New returns a service without paths.
func New(e *env.Env, jobs Jobs, providers Providers, reservations Reservations) *Service {
	r := &Service{env: e, jobs: jobs, providers: providers, reservations: reservations,
		tenants: map[record.NodeID]*pathUsage{}, pools: map[record.Ref]*Pool{}}
	r.pingLimits, _ = lru.New[record.NodeID, *rate.Limiter](env.MaxTenants) // New fails only for a size below 1.
	r.funded, _ = lru.New[record.NodeID, record.Millis](env.MaxTenants)
	return r
}

// RegisterPaths registers the RPCs of direct and relayed paths. The endpoint must be the one that serves m.
func (r *Service) RegisterPaths(m *wire.Mux, e *transport.Endpoint) {
	r.endpoint = e
	wire.Handle(m, wire.Routes, r.routes)
	wire.Handle(m, wire.Forward, r.forwardCall)
	wire.Handle(m, wire.Introduce, r.introduce)
	wire.HandleUpgrade(m, wire.Relay, r.relay)
	wire.Handle(m, wire.IntroduceRank, r.introduceRank)
	wire.Handle(m, wire.ForwardToRank, r.forwardToRank)
	wire.Handle(m, wire.Holders, r.holders)
	wire.Handle(m, wire.IntroduceHolder, r.introduceHolder)
}

// RegisterPings registers the RPC that lets tenants ping providers. The endpoint must be the one that serves m.
func (r *Service) RegisterPings(m *wire.Mux, e *transport.Endpoint) {
	r.endpoint = e
	wire.Handle(m, wire.IntroducePing, r.introducePing)
}
