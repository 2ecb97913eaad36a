// Package provider sells a machine's idle time. It advertises, bids, runs leases in worker processes and signs
// receipts.
//
// Package mesh/provider/policy decides what is for sale, when and at what price. The provider's own process never
// compiles a module or opens a device; it gets device information from a worker. A Provider is safe for concurrent use.
//
// # Terms
//
//   - The owner is the person whose machine this is, and who may take it back at any time.
//   - A slot is the capacity for one running task on a device.
//   - A check recomputes a task to verify it. A delivery reproduces and uploads a state that such a check needs.
//   - A challenge, or device test, is a gateway's test of a device's speed or memory.
//   - A fast kernel is a tuned implementation of a built-in operation. An own kernel is one that a module brings.
//   - A team is a mesh of invited members, in which nothing costs anything.
package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/provider/internal/advertiser"
	"idlemesh/mesh/provider/internal/collector"
	"idlemesh/mesh/provider/internal/dispute"
	"idlemesh/mesh/provider/internal/draws"
	"idlemesh/mesh/provider/internal/env"
	"idlemesh/mesh/provider/internal/erasure"
	"idlemesh/mesh/provider/internal/executor"
	"idlemesh/mesh/provider/internal/host"
	"idlemesh/mesh/provider/internal/journal"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/recompute"
	"idlemesh/mesh/provider/internal/tenants"
	"idlemesh/mesh/provider/internal/uplink"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// Config configures a Provider.
type Config struct {
	// These fields are required.
	Key   identity.Key
	Mesh  record.Mesh
	Open  wire.Opener
	Blobs *blob.Store
	Pool  *sandbox.Pool

	// File is the signed mesh file. The provider uses the keepers' keys in it to verify that leases are in the
	// ledger. The zero value disables that check.
	File record.Signed[record.Mesh]
	// Post writes one of this node's entries to the ledger. If it is nil, the provider relies on the gateway to post
	// vouchers.
	Post func(context.Context, record.Entry) error
	// Dir stores state that must survive a restart, such as unsettled receipts. Empty disables persistence.
	Dir string
	// PauseFile is the path of a file that exists from the owner's pause until the owner resumes. If it is empty, a
	// restart ends a pause.
	PauseFile string
	// Bench is the path of the file that stores the first device's benchmark. Empty means that it is not stored.
	Bench string
	// Gauge is the approximate duration of the start-up benchmark. That benchmark runs when the device first goes on
	// sale, unless a valid result is stored. Zero disables it. A device without a benchmark is advertised at the
	// lowest speed.
	Gauge time.Duration
	// SaveEvery is the interval between snapshots of a task that supports them. Zero means one minute.
	SaveEvery time.Duration
	// Policy says what the owner sells. The zero value sells the whole device at all times.
	Policy policy.Policy
	// Sensor detects when the owner is using the device. If it is nil, the device is taken off the market only by the
	// policy's schedule or by an owner command.
	Sensor Sensor
	// Devices describes the devices of Pool, in the same order. Empty means one device, whose sensor is Sensor.
	Devices []Device
	// Presence reads the signals under the policy's reclaim-on. If it is nil, they never reclaim the device.
	Presence PresenceFunc
	// Machine is the computer that the provider shares with its owner. Tasks then run at the lowest priority. A CPU
	// sells half of its memory, unless the policy has a limit, and gives that back when the owner runs short. If it is
	// nil, the provider has the computer to itself.
	Machine Machine
	// MemoryPerTenant says that the owner has set the Pool's CPUMemory, which gives each tenant an amount of its own.
	// The total over all tenants is then bounded only if the policy has a memory limit.
	MemoryPerTenant bool
	// SharedNode says that other roles use the node's connections, so the provider must not close idle ones.
	SharedNode bool
	// ClockFault returns an error while the clock is too wrong to trade. It must not block. Nil means never.
	ClockFault func() error
	// Now returns the current time. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// A Provider sells the devices of one machine. It is safe for concurrent use.
//
// The Provider itself decides what is for sale and who gets a slot. Its parts, in internal packages, do the other jobs,
// and reach its state only through the interfaces that they declare.
type Provider struct {
	cfg        Config // cfg.Policy is only the first policy; the field policy is the one in force
	env        *env.Env
	runs       sync.WaitGroup
	journal    *journal.Journal
	erasures   *erasure.Table
	uplinks    *uplink.Set
	disputes   *dispute.Service
	advertiser *advertiser.Advertiser
	leases     *lease.Table
	executor   *executor.Executor
	collector  *collector.Collector
	recomputer *recompute.Service
	classes    tenants.Classes
	ownership  *tenants.Ownership
	aliases    *tenants.Aliases
	outgrown   *lru.Cache[record.Ref, uint64] // bytes that a job held when it was preempted for memory
	awaited    chan struct{}                  // receives when the owner waits for the next advert
	devices    deviceList                     // The list is fixed, and mu guards the devices' state.

	commandMu sync.Mutex // keeps Config.PauseFile in the order of the owner's commands; taken before mu

	mu         sync.Mutex      // guards all fields below, because a bid depends on all of them at once
	runCtx     context.Context // parent context of all runs; nil until Run starts
	closed     bool            // shutting down, so no new leases start
	policy     policy.Policy
	owner      ownerState
	slots      slots
	starvation host.Starvation
	// The maxPrice field is the last wire.AdvertReply.MaxPrice, or zero.
	maxPrice record.Amount
}

const (
	advertEvery   = time.Duration(wire.MinAdvertInterval) * time.Millisecond
	bidTTL        = 2_000 // milliseconds
	advertHorizon = 24 * 3_600_000
	week          = 7 * advertHorizon
)

// New returns a provider in c.Mesh.
func New(c Config) (*Provider, error) {
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Log = cmp.Or(c.Log, slog.Default())
	c.SaveEvery = cmp.Or(c.SaveEvery, time.Minute)
	devices, err := newDevices(c)
	if err != nil {
		return nil, fmt.Errorf("provider: %w", err)
	}
	e, err := env.New(env.Config{
		Key: c.Key, MeshFile: c.Mesh, File: c.File, Open: c.Open, Blobs: c.Blobs, Pool: c.Pool, Post: c.Post, Dir: c.Dir,
		Log: c.Log, Clock: c.Now, CheckClock: c.ClockFault,
	})
	if err != nil {
		return nil, fmt.Errorf("provider: %w", err)
	}
	j, notes, err := journal.Open(c.Dir)
	if err != nil {
		return nil, fmt.Errorf("provider: open the lease journal: %w", err)
	}
	for _, path := range j.Torn {
		c.Log.Warn("the lease journal was cut short by a crash or damaged; the last tasks may run again", "file", path)
	}
	p := &Provider{
		cfg: c, env: e, journal: j, devices: devices, policy: c.Policy, uplinks: uplink.New(e.ID, c.Open),
		awaited: make(chan struct{}, 1),
		leases:  lease.NewTable(notes), ownership: tenants.NewOwnership(e), aliases: tenants.NewAliases(e),
		slots: slots{reserved: map[record.Ref]slotReservation{}, active: map[*allotment]bool{},
			leased: map[*lease.Lease]*leaseSlot{}, recomputing: map[*allotment]context.CancelFunc{}},
	}
	p.outgrown, _ = lru.New[record.Ref, uint64](maxOutgrown) // It fails only for a size below 1.
	if p.erasures, err = p.openErasures(); err != nil {
		return nil, errors.Join(fmt.Errorf("provider: %w", err), j.Close())
	}
	p.disputes = dispute.New(dispute.Config{
		Node: c.Key.ID(), Blobs: c.Blobs, Opener: e.Opener, Ledger: e.Ledger, Post: c.Post,
		Mesh: e.Mesh, HasUplinks: func() bool { return p.Uplinks() != nil }, Now: e.Now, Log: c.Log,
	})
	p.advertiser = advertiser.New(e, partsHost{p}, p.uplinks)
	p.collector = collector.New(e)
	p.executor = executor.New(e, partsHost{p},
		executor.Config{Journal: j, Erasures: p.erasures, Classes: &p.classes, SaveEvery: c.SaveEvery})
	p.recomputer = recompute.New(e, partsHost{p}, p.disputes, p.executor.Push)
	for _, d := range p.devices {
		p.loadDemand(d)
	}
	p.restorePause()
	p.Sell(c.Policy)
	return p, nil
}

// Close closes the provider's files. No other method may be running.
func (p *Provider) Close() error { return p.journal.Close() }

// Sell replaces the policy. Bids and adverts change immediately. Running tasks continue unless the new policy
// reclaims the device.
func (p *Provider) Sell(s policy.Policy) {
	memory := p.sharedMemory(s.Limits)
	p.applyLimits(s.Limits, memory)
	p.mu.Lock()
	threadsChanged := p.policy.Limits.Threads != s.Limits.Threads
	p.policy = s
	p.aliases.Forget()
	p.updatePriorityLocked()
	for _, d := range p.devices {
		d.setPolicy(s)
		if threadsChanged || d.sharedMemory != memory {
			d.poke()
		}
		d.sharedMemory = memory
	}
	begun := p.runCtx != nil
	p.mu.Unlock()
	p.devices.warnOfUnknown(p.cfg.Log, s)
	if begun {
		p.reconcile()
		p.advertiser.Soon()
	}
}

// Register registers the provider's RPC handlers on m.
func (p *Provider) Register(m *wire.Mux) {
	lease.NewServer(p.env, p.leases).Register(m)
	p.recomputer.Register(m)
	wire.Handle(m, wire.Solicit, p.bid)
	wire.Handle(m, wire.Release, p.releaseBids)
	wire.Handle(m, wire.Claim, p.claim)
	wire.Handle(m, wire.Tender, p.tender)
	wire.Handle(m, wire.Attend, p.attend)
	wire.HandleStream(m, wire.Start, p.start)
	wire.Handle(m, wire.TaskMemory, p.taskMemory)
	wire.Handle(m, wire.Forget, p.erasures.Forget)
	wire.Handle(m, wire.BeginChallenge, p.beginChallenge)
	wire.Handle(m, wire.StepChallenge, p.stepChallenge)
	wire.Handle(m, wire.LimitSpeed, p.limitSpeed)
	wire.Handle(m, wire.Identify, p.devices.identify)
	wire.Handle(m, wire.Wish, p.handleCommand)
	wire.HandleStream(m, wire.DeviceStatus, p.listDevices)
	wire.Handle(m, wire.RunningTasks, p.activity)
	wire.Handle(m, wire.Resources, p.resources)
	wire.Handle(m, wire.Fits, p.fits)
	wire.Handle(m, wire.SelfTest, p.requestSelfTest)
}

// Run advertises until ctx is cancelled, then ends all leases and waits for them.
func (p *Provider) Run(ctx context.Context) error {
	if err := p.openDevices(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	p.mu.Lock()
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	p.runCtx = life
	p.mu.Unlock()
	defer p.saveDemands(0)
	defer p.advertiser.Stop(context.WithoutCancel(ctx))
	defer p.shutdown(end)
	p.reconcile()
	var watch sync.WaitGroup
	if p.env.CanProve() {
		watch.Go(func() { p.disputes.AnswerChallenges(ctx) })
		watch.Go(func() { draws.Watch(ctx, p.env, p.leases, p.noteFreedRoom) })
	}
	watch.Go(func() { p.disputes.AppealFindings(ctx) })
	defer watch.Wait()
	p.watchDevices(ctx, &watch)
	watch.Go(func() { p.watchStarvation(ctx) })
	watch.Go(func() { p.keepSharedMemory(ctx) })
	watch.Go(func() { p.cfg.Pool.Precompile(ctx, p.isForSale) })
	var advertsDue time.Time
	for {
		membersChanged := wire.MembersChanged(p.cfg.Open)
		p.advertiser.Connect(ctx, &watch)
		p.refreshBookings(ctx)
		next := time.After(advertEvery)
		if time.Until(advertsDue) < advertEvery/2 || p.advertiser.HasUnansweredLink() {
			advertsDue = time.Now().Add(p.advertiser.Renew().Duration())
		}
		p.leases.Expire(p.now())
		p.disputes.Expire(p.now())
		p.erasures.Expire(p.now())
		p.closeIdleConnections()
		p.saveDemands(saveDemandEvery)
		select {
		case <-ctx.Done():
			return nil
		case <-next:
		case <-membersChanged:
			advertsDue = time.Time{}
		case <-p.awaited:
			advertsDue = time.Time{}
		case <-p.advertiser.Early():
			advertsDue = time.Time{}
			select { // give a restarting gateway time to come back
			case <-ctx.Done():
				return nil
			case <-time.After(advertiser.Retry):
			}
		}
	}
}

// isForSale reports whether the owner lets the node use any device now.
func (p *Provider) isForSale() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.devices, func(d *device) bool { return p.openLocked(d, p.now()) })
}

// shutdown stops accepting leases, lets tasks that support snapshots save their state, and cancels the other tasks.
// It returns once all leases have ended and their listeners have been told.
func (p *Provider) shutdown(end context.CancelFunc) {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.leases.SnapshotAll(p.cfg.Key.ID())
	end()
	p.runs.Wait()
	p.leases.AwaitListeners()
}

// lifetime returns the parent context of all runs, and whether the provider is shutting down.
func (p *Provider) lifetime() (_ context.Context, closed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.runCtx, p.closed
}

func (p *Provider) now() record.Millis { return p.env.Now() }
