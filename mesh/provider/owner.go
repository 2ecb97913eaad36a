package provider

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/history"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/provider/internal/telemetry"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// A Sensor reports the device's current usage. The argument of Read lists the PIDs of the provider's own workers.
// Read is called about once a second and never concurrently, but the sensors of different devices are independent.
// It reports unavailable values as policy.Unknown.
type Sensor interface {
	Read(ours []int) (policy.SensorReading, error)
}

// ownerState holds the owner's command, and the tenants who have reserved the node.
type ownerState struct {
	held    holders
	command policy.OwnerCommand
}

// pollInterval is how often the provider reads the sensor and re-evaluates its policy.
const pollInterval = telemetry.Interval

// monitor polls a device's sensor and updates the device's state until ctx is cancelled.
func (p *Provider) monitor(ctx context.Context, d *device) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	defer p.flushHistory(d, true)
	for lastError := ""; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		s, err := p.readSensor(d)
		s.DiskFull, s.Present = p.cfg.Blobs.Space(0) != nil, p.ownerPresence(d)
		s.Host = p.readHostMemory(d)
		p.mu.Lock()
		s.Starved = record.Span(p.starvation.Current)
		s = d.policy.Attribute(s)
		d.sensors.Add(s.Device)
		d.reading = s
		if s.Available > 0 {
			d.available = max(s.Available-min(s.Available, d.context), 1)
		}
		if err == nil {
			lastError = ""
		} else if err.Error() != lastError {
			lastError = err.Error()
			d.log.Warn("the device's sensors cannot be read", "err", err)
			p.suspectLocked(d)
		}
		p.mu.Unlock()
		p.reconcileDevice(d)
		p.flushHistory(d, false)
	}
}

func (p *Provider) flushHistory(d *device, last bool) {
	for _, l := range d.history.Take(last) {
		if p.cfg.Dir == "" {
			return
		}
		if len(p.devices) > 1 {
			l.Device = d.Name
		}
		if err := history.Append(filepath.Join(p.cfg.Dir, history.DirName), l); err != nil {
			p.cfg.Log.Warn("cannot write the device's history", "err", err)
		}
	}
}

// reconcile updates the state of every device.
func (p *Provider) reconcile() {
	for _, d := range p.devices {
		p.reconcileDevice(d)
	}
}

// reconcileDevice updates a device's state from its last sensor reading, its health and the owner's command. It does
// not read the sensor, so it works even while the driver hangs.
func (p *Provider) reconcileDevice(d *device) {
	p.mu.Lock()
	defer p.mu.Unlock()
	was, s := d.state, d.reading
	s.At, s.Wish, s.Cordoned = p.now(), p.owner.command, cmp.Or(d.health.reason(), s.Cordoned)
	d.state = p.nextStateLocked(d, was, s)
	is := d.state
	if is.State == policy.Free && (d.policy.DefaultFloor || d.policy.Price != policy.Price{}) {
		d.policy.Learn(&d.price.demand, s, d.running)
	}
	d.history.Observe(d.policy, s, is, d.running)
	withdrawn := is.State == policy.Reclaimed || d.health.failure != ""
	if withdrawn {
		p.dropBidsLocked(d)
	}
	if is.State == policy.Reclaimed {
		p.reclaimLocked(d)
	} else if d.plansToStop(s) {
		p.moveServicesLocked(d)
	}
	if d.workers != nil {
		d.workers.SetWithdrawn(withdrawn)
		d.workers.SetAvailable(max(d.spare(), 1))
	}
	if was.State != is.State || was.Why == whyUnchecked && is.Why != was.Why {
		p.announceLocked(d, was)
	}
}

// reclaimLocked cancels everything that runs on a device, without notice.
func (p *Provider) reclaimLocked(d *device) {
	if d.interrupt != nil {
		d.interrupt()
	}
	for a, cancel := range p.slots.recomputing {
		if a.devices.Has(d.index) {
			cancel()
		}
	}
	for _, l := range p.leases.List() {
		if l.Devices.Has(d.index) {
			l.Cancel(fmt.Errorf("%w: %s", lease.ErrReclaimed, d.state.Why))
		}
	}
}

// announceLocked reports that a device has left the given state.
func (p *Provider) announceLocked(d *device, was policy.DeviceState) {
	switch name := d.stateName(); {
	case name == wire.StateFailed:
		d.log.Error("the device has failed, and is withdrawn until it passes a check", "why", d.state.Why)
	case d.state.Why != whyUnchecked && (was.Why != whyUnchecked || d.state.State != policy.Free):
		log := d.log
		if d.state.Why != "" {
			log = log.With("why", d.state.Why)
		}
		log.Info("the device is " + name)
	}
	if was.State == policy.Reclaimed { // The owner may have changed the driver in the meantime.
		d.health.due = p.now()
	}
	d.poke()
	p.advertiser.Soon()
}

// unknownReading is the reading used when there is no sensor.
var unknownReading = policy.SensorReading{
	Processes: policy.Unknown, Load: policy.Unknown, Celsius: policy.Unknown, Watts: policy.Unknown,
}

// readSensor returns the current sensor reading. If the sensor fails, the measurements are policy.Unknown.
func (p *Provider) readSensor(d *device) (policy.SensorReading, error) {
	if d.Sensor == nil {
		return unknownReading, nil
	}
	s, err := d.Sensor.Read(p.cfg.Pool.Processes())
	if err == nil {
		return s, nil
	}
	reading := unknownReading
	reading.Taken, reading.Cordoned = s.Taken, s.Cordoned
	return reading, err
}

// handleCommand applies the owner's sell, drain or pause command. For a pause, it waits until no worker is left.
func (p *Provider) handleCommand(ctx context.Context, _ wire.Caller, q wire.WishRequest) (wire.Offer, error) {
	command := policy.OwnerCommand(q.Wish)
	if command > policy.Pause {
		return wire.Offer{}, wire.Refuse(wire.Invalid,
			fmt.Sprintf("unknown owner command %d: want pause, drain or resume", q.Wish))
	}
	errRecord := p.setCommand(command)
	for command == policy.Pause && p.busy() {
		select {
		case <-ctx.Done():
			return wire.Offer{}, ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	for i := 0; command == policy.Pause && i < len(p.devices); i++ {
		if err := p.devices[i].workers.StopIdleWorkers(ctx); err != nil {
			return wire.Offer{}, err
		}
	}
	p.reconcile()
	if errRecord != nil {
		return wire.Offer{}, wire.Refuse(wire.Internal,
			fmt.Sprintf("the command holds only until the node restarts, because it could not be saved: %v", errRecord))
	}
	o := p.Offer()
	if o == nil {
		return wire.Offer{}, wire.Refuse(wire.Unavailable, "the node has not opened its device yet; try again")
	}
	return *o, nil
}

func (p *Provider) busy() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.slots.running+uint32(len(p.slots.recomputing)) > 0 ||
		slices.ContainsFunc(p.devices, func(d *device) bool { return d.interrupt != nil })
}
