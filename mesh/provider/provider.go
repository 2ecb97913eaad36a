// Package provider sells a machine's idle windows: it advertises, bids, runs
// leases in worker processes and signs receipts.
//
// What is for sale, when and for how much is mesh/policy's to say. The agent that
// runs this package compiles no module and opens no device: it learns of the device
// from a worker.
package provider

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// Config shapes a Provider.
type Config struct {
	// Required.
	Key   identity.Key
	Mesh  record.Mesh
	Open  wire.Opener
	Blobs *blob.Store
	Pool  *sandbox.Pool

	// File is the signed mesh file, under whose keys leases are looked for in the log.
	// Zero means that they are not.
	File record.Signed[record.Mesh]
	// Post writes an entry of this node's to the log. Nil means that it writes none: then
	// vouchers are worth what their gateway posts.
	Post func(context.Context, record.Entry) error
	// Dir keeps what must outlive a restart: receipts that a gateway has not settled.
	// Empty means that nothing does.
	Dir string
	// Bench is the file that keeps what was measured of the device. Empty means none.
	Bench string
	// Gauge is how long the device may be measured, about, when it is first for sale and
	// the file has nothing that holds for it. Zero means not at all: a device that was
	// not measured counts as the slowest.
	Gauge time.Duration
	// SaveEvery is how long a task works between two snapshots, if it can be saved at all.
	// Zero means a minute.
	SaveEvery time.Duration
	// Policy is what the owner sells. The zero value sells all, always.
	Policy policy.Policy
	// Sensor watches the device. Nil means that nothing but windows and the owner's word
	// takes it back.
	Sensor Sensor
	// Now tells the time. Nil means time.Now.
	Now func() time.Time
	// Log receives events. Nil means slog.Default().
	Log *slog.Logger
}

// A Provider is safe for concurrent use.
type Provider struct {
	cfg     Config
	sealer  *identity.Sealer
	opener  *identity.Opener
	runs    sync.WaitGroup
	journal *journal
	again   chan struct{} // advertise soon: a gateway hung up, or there is news

	mu     sync.Mutex      // one for all, since a bid is decided by all of them at once
	life   context.Context // Run's; nil before it
	closed bool            // nothing begins any more
	device record.Device
	bench  benchState
	owner  ownerState
	slots  slots
	leases leaseTable
}

const (
	advertEvery = 10 * time.Second
	advertAgain = time.Second // after a failure
	advertLife  = 30_000      // milliseconds
	bidLife     = 2_000       // milliseconds
	ahead       = 24 * 3_600_000
)

// New returns a provider in c.Mesh.
func New(c Config) (*Provider, error) {
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Log = cmp.Or(c.Log, slog.Default())
	c.SaveEvery = cmp.Or(c.SaveEvery, time.Minute)
	c.Policy = whole(c.Policy)
	opener, err := identity.NewOpener(c.Key)
	if err != nil {
		return nil, fmt.Errorf("provider: %w", err)
	}
	j, notes, err := openJournal(c.Dir)
	if err != nil {
		return nil, fmt.Errorf("provider: journal of leases: %w", err)
	}
	p := &Provider{cfg: c, journal: j, sealer: identity.NewSealer(), opener: opener, again: make(chan struct{}, 1),
		owner: ownerState{seen: unseen}, slots: slots{reserved: map[record.Ref]slotReservation{}},
		leases: leaseTable{all: map[record.Ref]*lease{}, notes: notes, shown: map[record.Ref]record.Millis{}}}
	p.loadDemand()
	return p, nil
}

// Close releases the provider's files. Nothing else may be in progress.
func (p *Provider) Close() error { return p.journal.close() }

// whole fills in what a policy leaves to the node.
func whole(p policy.Policy) policy.Policy {
	p.Slots = cmp.Or(p.Slots, uint32(runtime.NumCPU()))
	return p
}

// Sell changes what the owner sells: bids and adverts follow at once, runs go on unless
// their device is the owner's again.
func (p *Provider) Sell(s policy.Policy) {
	p.mu.Lock()
	p.cfg.Policy = whole(s)
	begun := p.life != nil
	p.mu.Unlock()
	if begun {
		p.look()
		p.advertiseSoon()
	}
}

// Register answers a provider's verbs.
func (p *Provider) Register(m *wire.Mux) {
	wire.Handle(m, wire.Solicit, p.bid)
	wire.Handle(m, wire.Release, p.releaseBids)
	wire.Handle(m, wire.Claim, p.claim)
	wire.Handle(m, wire.Tender, p.tender)
	wire.Handle(m, wire.Attend, p.attend)
	wire.HandleStream(m, wire.Start, p.start)
	wire.Handle(m, wire.Stop, p.stop)
	wire.Handle(m, wire.Serve, p.serve)
	wire.Handle(m, wire.Pay, p.take)
	wire.Handle(m, wire.Wish, p.obey)
}

// Run advertises until ctx ends, then ends every lease and waits for it.
func (p *Provider) Run(ctx context.Context) error {
	hello, err := p.cfg.Pool.Probe(ctx)
	if ctx.Err() != nil {
		return nil // it was stopped before it sold anything
	}
	if err != nil {
		return fmt.Errorf("provider: %w", err)
	}
	var info kernel.Info
	if err := cbor.Unmarshal(hello.Device, &info); err != nil {
		return fmt.Errorf("provider: device: %w", err)
	}
	p.mu.Lock()
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	p.life, p.bench.missing, p.bench.versions = life, hello.Layers, hello.Version
	p.device = record.Device{Model: info.Model, Backend: info.Backend, VRAM: info.VRAM, Speed: 1, Simulated: info.Simulated}
	if info.Simulated {
		p.device.Speed = info.Speed
	}
	p.bench.hardware = hello.Hardware
	p.mu.Unlock()
	defer p.keepDemand(0)
	defer p.wait(end)
	p.look()
	var watch sync.WaitGroup
	watch.Go(func() { p.watch(ctx) })
	watch.Go(func() { p.answerChallenges(ctx) })
	defer watch.Wait()
	told := map[record.NodeID]string{}
	for {
		p.updateBench(ctx)
		p.warnOfFloor()
		p.followBookings(ctx)
		next := time.After(advertEvery)
		if !p.advertise(ctx, told) {
			next = time.After(advertAgain)
		}
		p.forget()
		p.keepDemand(keepDemandEvery)
		select {
		case <-ctx.Done():
			return nil
		case <-next:
		case <-p.again:
			select { // a gateway that restarts is not there at once
			case <-ctx.Done():
				return nil
			case <-time.After(advertAgain):
			}
		}
	}
}

// wait returns once no lease runs and those who listened know, and lets none begin. Tasks
// that can be saved are, before the others end.
func (p *Provider) wait(end context.CancelFunc) {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.part()
	end()
	p.runs.Wait()
	p.awaitListeners()
}

func (p *Provider) now() record.Millis { return record.At(p.cfg.Now()) }

// Offer returns what is for sale now, nil before the device is known.
func (p *Provider) Offer() *wire.Offer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.life == nil {
		return nil
	}
	now := p.now()
	var measured record.Millis
	if p.bench.signed != nil {
		measured = p.bench.signed.Value.At
	}
	return &wire.Offer{Measured: measured, Device: p.device, Ask: p.askLocked(now), Region: p.cfg.Policy.Region, Tiers: p.cfg.Policy.Sells(),
		Slots: p.cfg.Policy.Slots, Leases: p.slots.running, Open: p.openLocked(now), Windows: p.windowsLocked(now),
		Done: p.leases.done, Grade: p.bench.missing, State: p.owner.claim.State.String(), Why: p.owner.claim.Why}
}

func (p *Provider) openLocked(now record.Millis) bool {
	return p.owner.claim.State == policy.Free && p.cfg.Policy.OpenAt(now) && p.owner.held.at(now) == nil
}
