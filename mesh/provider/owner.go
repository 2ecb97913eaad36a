package provider

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"idlemesh/mesh/history"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
)

// A Sensor tells what is seen of the device. Ours are the processes of its workers. It is
// called about once a second, never twice at once; what it cannot tell is policy.Unknown.
type Sensor interface {
	Read(ours []int) (policy.Sight, error)
}

// ownerState is who has the device, why, and what it costs.
type ownerState struct {
	held        holders
	command     policy.OwnerCommand
	seen        policy.Sight
	claim       policy.Claim
	price       priceState
	history     history.Recorder
	sensorError string // the last that was logged; watch's
}

// lookEvery is how often the provider looks at device, calendar and clock.
const lookEvery = time.Second

// errReclaimed is why a run ends whose device its owner wants.
var errReclaimed = errors.New(wire.LostToOwner)

// watch looks at the device until ctx ends.
func (p *Provider) watch(ctx context.Context) {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	defer p.keepHistory(true)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			s := p.sight()
			s.DiskFull = p.cfg.Blobs.Space(0) != nil
			p.mu.Lock()
			p.owner.seen = s
			p.mu.Unlock()
			p.look()
			p.keepHistory(false)
		}
	}
}

func (p *Provider) keepHistory(last bool) {
	for _, l := range p.owner.history.Take(last) {
		if p.cfg.Dir == "" {
			return
		}
		if err := history.Append(filepath.Join(p.cfg.Dir, history.Folder), l); err != nil {
			p.cfg.Log.Warn("the device's history has a gap", "err", err)
		}
	}
}

// look does what follows from the last sight and the owner's word, even while a driver
// hangs. What the owner takes back is free at once: nothing is asked of the runs.
func (p *Provider) look() {
	p.mu.Lock()
	was, s := p.owner.claim, p.owner.seen
	s.At, s.Wish = p.now(), p.owner.command
	p.owner.claim = p.nextClaimLocked(was, s)
	is := p.owner.claim
	if is.State == policy.Free && p.cfg.Policy.Price != (policy.Price{}) {
		p.cfg.Policy.Learn(&p.owner.price.demand, s, p.slots.running)
	}
	var leases []*lease
	if is.State == policy.Reclaimed {
		clear(p.slots.reserved)
		if p.bench.cancel != nil {
			p.bench.cancel()
		}
		for _, l := range p.leases.all {
			leases = append(leases, l)
		}
	}
	running := p.slots.running
	p.owner.history.Observe(p.cfg.Policy, s, is, running)
	p.mu.Unlock()
	if is.State == policy.Reclaimed && running == 0 {
		p.cfg.Pool.Dismiss() // their device memory too is the owner's
	}
	for _, l := range leases {
		l.cancel(fmt.Errorf("%w: %s", errReclaimed, is.Why))
	}
	if was.State != is.State {
		p.cfg.Log.Info("the device is "+is.State.String(), "why", is.Why)
		p.advertiseSoon()
	}
}

// unseen is what is known without a sensor.
var unseen = policy.Sight{Processes: policy.Unknown, Load: policy.Unknown, Celsius: policy.Unknown, Watts: policy.Unknown}

// sight is what the sensor shows.
func (p *Provider) sight() policy.Sight {
	if p.cfg.Sensor == nil {
		return unseen
	}
	s, err := p.cfg.Sensor.Read(p.cfg.Pool.Processes())
	if err == nil {
		return s
	}
	if text := err.Error(); text != p.owner.sensorError {
		p.owner.sensorError = text
		p.cfg.Log.Warn("the device's sensors cannot be read", "err", err)
	}
	blind := unseen
	blind.Taken, blind.Cordoned = s.Taken, s.Cordoned
	return blind
}

// advertiseSoon advertises again soon.
func (p *Provider) advertiseSoon() {
	select {
	case p.again <- struct{}{}:
	default:
	}
}

// obey does what the owner asks by hand. A pause is answered once nothing runs any more.
func (p *Provider) obey(ctx context.Context, _ wire.Caller, q wire.WishRequest) (wire.Offer, error) {
	command := policy.OwnerCommand(q.Wish)
	if command > policy.Pause {
		return wire.Offer{}, wire.Refuse(wire.Invalid, fmt.Sprintf("wish: %d is none", q.Wish))
	}
	p.mu.Lock()
	p.owner.command = command
	p.mu.Unlock()
	p.look()
	for command == policy.Pause && p.busy() {
		select {
		case <-ctx.Done():
			return wire.Offer{}, ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	p.look()
	o := p.Offer()
	if o == nil {
		return wire.Offer{}, wire.Refuse(wire.Unavailable, "wish: the device is not known yet")
	}
	return *o, nil
}

func (p *Provider) busy() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.slots.running > 0 || p.bench.cancel != nil
}
