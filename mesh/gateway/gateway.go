// Package gateway admits tenants' jobs, auctions their tasks and supervises each job until it is settled.
//
// The rules live elsewhere: mesh/market decides who wins and who waits, mesh/internal/plan what a job still needs, and
// ledger/account what each party is paid. The gateway is event-sourced: the state of jobs, tasks and leases is
// derived from ledger entries (see apply), so recovery after a restart uses the same code as normal operation.
//
// This package is the job supervisor. A job passes through submit, scheduleLocked, auction and runAttempt, and state.go
// lists its states. The services under internal do the rest: storage, fleet, verifier, rendezvous, reservation and rtt.
// They get copies of a job's facts, and ask for more through jobView.
//
// A job names standby gateways, which copy its data (see replicate.go) and take over if its supervisor fails (see
// standby.go). Any gateway can answer a tenant's questions about any job.
//
// A Gateway is safe for concurrent use. The lock order is the follower's, then a job's, then that of the job table or a
// service. Except in jobTable, the suffix Locked means that the caller holds the job's lock.
//
// # Terms
//
//   - A lease is the contract for one attempt at a task. It is settled with the provider's receipt, or cut without one.
//   - An interim receipt bills a run that ended before its task did.
//   - A check recomputes a task, on a machine that is called a checker. Work that a check rejects is refuted.
//   - A service is a job that answers calls. A durable service saves its state in snapshots, and sleeps when idle.
//   - A chain is the series of a durable service's leases. Each ends at a snapshot, and a renewal continues the run.
//   - A pool is a job whose tasks, its ranks, send each other messages. An elastic pool survives the loss of a rank.
package gateway

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob/hub"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/rendezvous"
	"idlemesh/mesh/gateway/internal/reservation"
	"idlemesh/mesh/gateway/internal/rtt"
	"idlemesh/mesh/gateway/internal/storage"
	"idlemesh/mesh/gateway/internal/verifier"
	"idlemesh/mesh/gateway/internal/work"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/internal/gossip"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// Blobs stores tenants' uploads and task outputs. *blob.Store implements it.
type Blobs interface {
	storage.Blobs
	// Capacity returns the bytes that the store may hold.
	Capacity() int64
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
	// CheckMemory is the device memory of Checker's workers, in bytes. Zero means 1 GiB.
	CheckMemory uint64
	// RTT returns the measured round-trip time to a peer. Nil means that it is unknown.
	RTT func(record.NodeID) (time.Duration, bool)
	// Patience is the grace period after the gateway starts, during which a job that no provider matches waits
	// instead of failing. Zero means 15 seconds.
	Patience time.Duration
	// SingleNode declares that this node is the only provider, so that jobs need not wait for others to connect.
	SingleNode bool
	// TrustsOwnSpeed accepts any amount of work from this node's own provider. In single-node mode that has no
	// benchmark, and a GPU would exceed what is assumed of such a device.
	TrustsOwnSpeed bool
	// Suspended lists jobs from an earlier process whose tasks must not start until someone watches the job.
	Suspended []record.Ref
	// Quota limits the bytes stored per account, counting its uploads and its jobs' inputs and outputs. Zero means half
	// of the current capacity of Blobs, which follows the free disk space, but at least MinQuota.
	Quota int64
	// MinQuota is the least default quota. Zero means 5 GiB.
	MinQuota int64
	// Hub is the address of Hugging Face or a mirror, from which the gateway fetches public weights for its tenants.
	// Empty means that they upload them.
	Hub string
	// HubTransport sends the requests to the hub. Nil means http.DefaultTransport.
	HubTransport http.RoundTripper
	// Now returns the current time. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// quota returns the bytes that an account may store now.
func (c Config) quota() int64 {
	if c.Quota == 0 {
		return max(c.MinQuota, c.Blobs.Capacity()/2)
	}
	return c.Quota
}

// A Gateway admits and supervises jobs. It is safe for concurrent use.
type Gateway struct {
	cfg      Config
	env      *env.Env
	started  record.Millis
	gossip   *gossip.Detector // set by Register
	jobs     *jobTable
	retainer outputRetainer
	vouchers pendingVouchers
	counters counters
	shedder  shedder
	backlogs backlogBudget

	storage      *storage.Service
	fleet        *fleet.Service
	verifier     *verifier.Service
	rendezvous   *rendezvous.Service
	reservations *reservation.Service
	rtts         *rtt.Service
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
	c.MinQuota = cmp.Or(c.MinQuota, 5<<30)
	c.Log = cmp.Or(c.Log, slog.Default())
	g := &Gateway{cfg: c, jobs: newJobTable(), vouchers: pendingVouchers{to: map[record.NodeID][]record.Raw{}}}
	var err error
	if g.env, err = env.New(env.Config{
		Key: c.Key, Mesh: c.Mesh, Open: c.Open, Author: c.Author, Dir: c.Dir, RTT: c.RTT, Now: c.Now, Log: c.Log,
	}, g.apply); err != nil {
		return nil, fmt.Errorf("gateway: %w", err)
	}
	g.started = g.env.Now()
	jobs := jobView{g}
	g.rtts = rtt.New(g.env, func() []record.NodeID { return g.fleet.Providers() })
	g.reservations = reservation.New(g.env, jobs, func(id record.NodeID, d record.Device) bool {
		return g.fleet.Advertises(id, d)
	})
	g.fleet = fleet.New(g.env, fleet.Config{
		Jobs: jobs, Blobs: c.Blobs, Reservations: g.reservations, RTTs: g.rtts, Patience: c.Patience,
		SingleNode: c.SingleNode,
	})
	g.storage = storage.New(g.env, storage.Config{
		Jobs: jobs, Providers: g.fleet, Blobs: c.Blobs, Quota: c.quota,
		Hub: hub.Client{URL: c.Hub, Transport: c.HubTransport},
	})
	g.retainer = outputRetainer{g.env, g.jobs, g.storage}
	g.verifier = verifier.New(g.env, verifier.Config{
		Jobs: jobs, Data: g.storage, States: g.storage, Providers: g.fleet, Quota: c.quota,
		Runner: c.Checker, Auditor: c.Auditor,
	})
	g.rendezvous = rendezvous.New(g.env, jobs, g.fleet, g.reservations)
	return g, nil
}

// Register registers the gateway's RPC handlers on m.
func (g *Gateway) Register(m *wire.Mux) {
	wire.Handle(m, wire.Submit, g.submit)
	wire.Handle(m, wire.Preflight, g.preflight)
	wire.Handle(m, wire.PreflightPool, g.preflightPool)
	wire.Handle(m, wire.Checkable, g.checkable)
	wire.Handle(m, wire.CheckLimit, g.checkLimit)
	wire.HandleStream(m, wire.Watch, g.watch)
	wire.HandleStream(m, wire.Jobs, g.list)
	wire.HandleStream(m, wire.Tasks, g.tasks)
	wire.HandleStream(m, wire.WhyWaiting, g.whyWaiting)
	wire.Handle(m, wire.Cancel, g.cancel)
	wire.Handle(m, wire.StopJob, g.stopJob)
	wire.Handle(m, wire.FinishJob, g.finishJob)
	wire.Handle(m, wire.EndJob, g.endJob)
	wire.HandleStream(m, wire.Queue, g.listQueue)
	wire.HandleStream(m, wire.Checkpoints, g.listCheckpoints)
	wire.Handle(m, wire.Metrics, g.taskMetrics)
	wire.Handle(m, wire.Profile, g.taskProfile)
	wire.Handle(m, wire.Erase, g.erase)
	wire.Handle(m, wire.ReportDownloads, g.reportDownloads)
	wire.Handle(m, wire.HandOver, g.acceptJob)
	wire.HandleStream(m, wire.CheckJob, g.checkJob)
	wire.Handle(m, wire.Request, g.request)
	wire.Handle(m, wire.CallInOrder, g.callInOrder)
	wire.Handle(m, wire.BeginCalls, g.beginCalls)
	wire.Handle(m, wire.KeepCalls, g.keepCalls)
	wire.Handle(m, wire.CopyCalls, g.copyCalls)
	wire.HandleUpgrade(m, wire.RelayMessage, g.relayMessage)
	g.storage.Register(m)
	g.fleet.Register(m)
	g.verifier.Register(m)
	g.reservations.Register(m)
	g.rtts.Register(m)
	g.gossip = gossip.New(gossip.Config{
		Self: g.env.ID, Picker: g.env.Open, Ready: g.env.UpToDate, Report: g.env.Peers.Report, Log: g.env.Log,
		Members: func() []record.NodeID { return wire.IDs(g.env.Mesh().Gateways) },
	}, m)
}

// RegisterPaths registers the RPCs that give tenants direct and relayed paths to providers. The endpoint must be the
// one that serves m.
func (g *Gateway) RegisterPaths(m *wire.Mux, e *transport.Endpoint) {
	g.fleet.UseEndpoint(e)
	g.rendezvous.RegisterPaths(m, e)
}

// RegisterPings registers the RPCs with which tenants find the providers that are near them. The endpoint must be the
// one that serves m.
func (g *Gateway) RegisterPings(m *wire.Mux, e *transport.Endpoint) { g.rendezvous.RegisterPings(m, e) }

// Owner returns the tenant of a job, for use as wire.Mux.Owner. Any peer can trigger this lookup, so it must be
// cheap: for a job that is not in memory, it reads only the job's first ledger entry.
func (g *Gateway) Owner(ctx context.Context, ref record.Ref) (record.NodeID, error) {
	if err := g.env.AwaitReady(ctx); err != nil {
		return record.NodeID{}, err
	}
	if j := g.jobs.get(ref); j != nil {
		return j.signed.By(), nil
	}
	for e, err := range g.env.Ledger.Query(ctx, wire.QueryRequest{Job: ref, Kind: record.TypeJob, Limit: 1}) {
		if err != nil {
			return record.NodeID{}, err
		}
		return e.Job.By(), nil
	}
	return record.NodeID{}, errNoJob()
}

// ErrLedgerDiverged is returned by Run if the ledger has lost entries, as it does in a restore from a backup. The
// gateway's state is derived from them, so the caller should start a new gateway.
var ErrLedgerDiverged = follower.ErrDiverged

// Run follows the ledger and places tasks until ctx is cancelled, then waits for its goroutines to stop.
func (g *Gateway) Run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- g.run(ctx) }()
	select {
	case err := <-done:
		return err
	case <-g.env.Ledger.Diverged():
		stop()
		<-done
		return ErrLedgerDiverged
	}
}

func (g *Gateway) run(ctx context.Context) error {
	defer g.fleet.Close()
	defer g.storage.Close()
	ctx, stop := context.WithCancel(ctx)
	g.env.Work.Open(ctx)
	defer g.env.Work.Close()
	defer stop() // Close waits for the loops, also after an error.
	g.env.Work.Go(g.monitorPeers)
	covered, err := g.catchUp(ctx)
	if ctx.Err() != nil {
		return nil
	} else if err != nil {
		return fmt.Errorf("gateway: read the log: %w", err)
	}
	g.fleet.Refresh(ctx)
	g.storage.RenewPublications(ctx)
	g.retainer.renewAll(ctx)
	g.storage.RenewUnfetched(g.env.Now())
	g.env.SetReady()
	for _, loop := range []func(context.Context){
		g.env.Ledger.Follow, g.storage.Run, g.fleet.Run, g.verifier.Run, g.standBy,
		func(ctx context.Context) { g.keepCheckpoints(ctx, covered) },
		work.Every(250*time.Millisecond, func(context.Context) { g.scheduleAll() }),
		work.Every(time.Second, func(context.Context) { g.preempt(); g.reservations.Supervise() }),
		work.Every(time.Second, g.tendKeptCalls),
		work.Every(time.Minute, g.retainer.renewAll),
		g.answerChallenges,
		work.Every(time.Minute, func(ctx context.Context) { g.sweep(g.env.Now()); g.fleet.Refresh(ctx) }),
	} {
		g.env.Work.Go(loop)
	}
	g.scheduleAll()
	for r := range g.fleet.Rounds(ctx) {
		g.startAuction(r)
	}
	return nil
}

const (
	levelPoll         = 250 * time.Millisecond
	levelWarningDelay = 15 * time.Second // covers an election of the keepers
)

// catchUp applies the log from the checkpoint on, and returns the number of entries that the checkpoint covers. It
// waits until a keeper has raised a retired feature level, whose rules would refuse or misprice this gateway's entries.
func (g *Gateway) catchUp(ctx context.Context) (covered uint64, err error) {
	err = work.Retry(ctx, follower.IsTransient, func() (err error) {
		covered, err = g.restore(ctx)
		return err
	})
	if err != nil {
		return 0, err
	}
	for begin, hasWarned := time.Now(), false; ; {
		err := work.Retry(ctx, follower.IsTransient, func() error { return g.env.Ledger.Sync(ctx) })
		if err != nil || !g.env.Level().IsRetired() {
			return covered, err
		}
		if !hasWarned && time.Since(begin) > levelWarningDelay {
			hasWarned = true
			g.env.Log.Warn("the gateway waits for a higher feature level; upgrade a keeper",
				"has", g.env.Level(), "needs", record.OldestLevel)
		}
		if !delay.Sleep(ctx, levelPoll) {
			return covered, context.Cause(ctx)
		}
	}
}

// sweep removes expired state.
func (g *Gateway) sweep(now record.Millis) {
	g.jobs.expire(now)
	g.storage.Expire(now)
	g.fleet.Expire(now)
	g.storage.EraseDeferred(now, g.verifier.NeedsData)
	g.verifier.Expire(now)
}

// Busy returns the number of open jobs that the gateway supervises, apart from suspended ones.
func (g *Gateway) Busy() (n int) {
	for _, j := range g.jobs.withRole(roleSupervisor) {
		j.mu.Lock()
		if !g.isSuspendedLocked(j) {
			n++
		}
		j.mu.Unlock()
	}
	return n
}

// Greeted samples the round trip to a node that has called Hello. A provider greets even the gateways to which it
// keeps no connection, and does so before they have its advert.
func (g *Gateway) Greeted(c wire.Caller) { g.rtts.Greeted(c) }

func isUnavailable(err error) bool { return wire.Is(err, wire.Unavailable) }
