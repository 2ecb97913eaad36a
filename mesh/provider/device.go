package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/history"
	"idlemesh/mesh/provider/internal/telemetry"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// A Device configures one of a provider's devices.
type Device struct {
	// Name and UUID identify the device in the policy, the status and the log. UUID may be empty.
	Name, UUID string
	// Sensor is like Config.Sensor.
	Sensor Sensor
}

// A device is the state of one device. Each has its own policy, price, slots and health, so that it is sold and
// withdrawn independently of the others. Provider.mu guards the fields from info on.
type device struct {
	Device
	index        int
	suffix       string // distinguishes the device's files; empty for the first device
	workers      *sandbox.Device
	log          *slog.Logger
	wake         chan struct{} // asks the device's maintain goroutine to look for work
	history      history.Recorder
	lacksFloat64 bool
	loggedOff    map[string]string // see logKernelsOff

	info       record.Device // zero until the device has been opened
	exclusive  bool          // only one worker at a time can use the device
	context    uint64        // bytes of device memory that each worker needs for itself
	available  uint64        // bytes that other programs have left for buffers; zero if unknown
	policy     policy.Policy
	slotsSet   uint32 // the policy's Slots before its default was filled in
	reading    policy.SensorReading
	state      policy.DeviceState
	price      priceState
	bench      benchState
	health     health
	sensors    telemetry.Totals
	challenges challengeState
	running    uint32
	interrupt  context.CancelFunc // cancels the running benchmark, check or challenge; nil if there is none

	sharedMemory uint64 // bytes that all tenants share if the device is a CPU; zero if each has its own
}

// newDevices pairs each configured device with its workers in the sandbox pool. It fails if their numbers differ.
func newDevices(c Config) (all deviceList, _ error) {
	workers := []*sandbox.Device{nil}
	if c.Pool != nil {
		workers = c.Pool.Devices()
	}
	if len(c.Devices) == 0 {
		c.Devices = make([]Device, len(workers))
		c.Devices[0].Sensor = c.Sensor
	}
	if len(c.Devices) != len(workers) || len(workers) > record.MaxDevices {
		return nil, fmt.Errorf("%d devices are described and the pool has %d, want equal numbers up to %d",
			len(c.Devices), len(workers), record.MaxDevices)
	}
	for i, config := range c.Devices {
		d := &device{
			Device: config, index: i, workers: workers[i], log: c.Log, wake: make(chan struct{}, 1),
			reading: unknownReading, challenges: newChallengeState(),
		}
		if d.Name == "" && d.workers != nil {
			d.Name = d.workers.Name()
		}
		if len(workers) > 1 {
			d.log = c.Log.With("gpu", d.Name)
		}
		if i > 0 {
			d.suffix = "-" + cmp.Or(d.UUID, fmt.Sprint(i))
		}
		all = append(all, d)
	}
	return all, nil
}

// subject names the device in a sentence. The name "auto" only says how the device was chosen.
func (d *device) subject() string {
	if d.Name == "" || d.Name == "auto" {
		return "the device"
	}
	return d.Name
}

// file returns the device's own variant of a path.
func (d *device) file(path string) string {
	if path == "" {
		return ""
	}
	ext := filepath.Ext(path)
	return strings.TrimSuffix(path, ext) + d.suffix + ext
}

// A deviceList holds the devices of a provider. The list is fixed, so its methods need no lock.
type deviceList []*device

// The in method returns the devices of a set, or nil if the provider lacks one of them.
func (ds deviceList) in(set record.DeviceSet) (all []*device) {
	if set>>len(ds) != 0 {
		return nil
	}
	for i := range set.All() {
		all = append(all, ds[i])
	}
	return all
}

func (ds deviceList) names(set record.DeviceSet) string {
	var list []string
	for _, d := range ds.in(set) {
		list = append(list, d.Name)
	}
	return strings.Join(list, ",")
}

func (d *device) setPolicy(node policy.Policy) {
	d.policy = node.For(d.Name, d.UUID)
	d.slotsSet = d.policy.Slots
	d.fillSlots()
}

// fillSlots decides the number of slots. An exclusive device has one, because a second tenant's task would only wait.
// Every task needs a thread, so the limit on threads also bounds the slots.
func (d *device) fillSlots() {
	d.policy.Slots = cmp.Or(d.slotsSet, defaultSlots(d.info))
	if threads := d.policy.Limits.Threads; threads > 0 {
		d.policy.Slots = min(d.policy.Slots, threads)
	}
	if d.exclusive {
		d.policy.Slots = 1
	}
}

// warnOfUnknown logs the entries of a policy that match no device. The device that such an entry was meant for
// is sold on the common terms.
func (ds deviceList) warnOfUnknown(log *slog.Logger, s policy.Policy) {
	for name := range s.Devices {
		if !slices.ContainsFunc(ds, func(d *device) bool { return d.Name == name || d.UUID == name }) {
			log.Warn("the policy names a device that this node does not offer", "device", name)
		}
	}
}

// openDevices opens all devices. It fails only if none of them opens; the others are tried again later.
func (p *Provider) openDevices(ctx context.Context) error {
	errs := make([]error, len(p.devices))
	var wg sync.WaitGroup
	for i, d := range p.devices {
		wg.Go(func() { errs[i] = p.openDevice(ctx, d) })
	}
	wg.Wait()
	if ctx.Err() != nil {
		return nil // cancelled during start-up
	}
	if !slices.Contains(errs, nil) {
		return fmt.Errorf("provider: %w", errors.Join(errs...))
	}
	for i, err := range errs {
		if err != nil {
			p.fail(p.devices[i], err)
		}
	}
	return nil
}

// openDevice has a worker describe the device.
func (p *Provider) openDevice(ctx context.Context, d *device) error {
	size := p.sizeOf(d)
	hello, err := d.workers.Probe(ctx)
	if err != nil {
		return err
	}
	var info kernel.Info
	if err := cbor.Unmarshal(hello.Device, &info); err != nil {
		return fmt.Errorf("device: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	d.info = record.Device{Model: info.Model, Backend: info.Backend, VRAM: info.VRAM, Speed: 1, Simulated: info.Simulated}
	if info.Simulated {
		d.info.Speed = info.Speed
	}
	d.context, d.health.canFail, d.exclusive = hello.Context, hello.Driver, hello.Exclusive
	d.lacksFloat64 = hello.LacksFloat64
	d.bench.missing, d.bench.versions, d.bench.hardware = hello.Layers, hello.Version, hello.Hardware
	d.bench.size = size
	d.fillSlots()
	return nil
}

func (d *device) opened() bool { return d.info.Backend != "" }

// openLocked reports whether the device is for sale on the open market.
func (p *Provider) openLocked(d *device, now record.Millis) bool {
	return d.state.State == policy.Free && d.policy.OpenAt(now) && p.bookingLocked(d, now) == nil
}

// Offer returns the current offer, or nil if the devices have not been opened yet. For a node with several devices, it
// describes the first free one, and counts the slots and leases of all.
func (p *Provider) Offer() *wire.Offer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.runCtx == nil {
		return nil
	}
	free := slices.IndexFunc(p.devices, func(d *device) bool { return d.state.State == policy.Free })
	o := p.offerLocked(p.devices[max(free, 0)], p.now())
	o.Slots, o.Leases = 0, p.slots.running
	for _, d := range p.devices {
		o.Slots += d.policy.Slots
	}
	return &o
}

func (p *Provider) offerLocked(d *device, now record.Millis) wire.Offer {
	o := wire.Offer{Device: d.info, Ask: p.askLocked(d, now), Region: d.policy.Region, Tiers: d.policy.Sells(),
		Slots: d.policy.Slots, Leases: d.running, Open: p.openLocked(d, now), Windows: p.windowsLocked(d, now),
		Done: p.slots.done, Grade: d.bench.missing, State: d.stateName(), Why: d.state.Why}
	if err := p.env.TimeFault(); err != nil && d.state.State == policy.Free {
		o.State, o.Why = "unavailable", err.Error()
	}
	if d.bench.signed != nil {
		o.Measured = d.bench.signed.Value.At
	}
	return o
}

// listDevices handles the DeviceStatus RPC.
func (p *Provider) listDevices(
	_ context.Context, _ wire.Caller, _ wire.StatusRequest, send func(wire.Device) error,
) error {
	var all []wire.Device
	p.mu.Lock()
	now := p.now()
	for i, use := range p.usageLocked(now) {
		d := p.devices[i]
		if p.runCtx != nil {
			all = append(all, wire.Device{Name: d.Name, UUID: d.UUID, Offer: p.offerLocked(d, now),
				FreeVRAM: d.freeVRAM(use, workerKey{}), Checked: d.health.checked, Faults: d.health.faults,
				Exact: d.health.exact})
		}
	}
	p.mu.Unlock()
	for _, d := range all {
		if err := send(d); err != nil {
			return err
		}
	}
	return nil
}
