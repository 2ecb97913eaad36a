package provider

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/time/rate"

	"idlemesh/gpu/device/challenge"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider/internal/host"
	"idlemesh/mesh/provider/internal/lease"
	"idlemesh/mesh/wire"
)

// Gateways challenge a device to show its speed and memory. A challenge runs in the device's maintain goroutine, so
// never beside a check or a benchmark, and only while the device is for sale. The owner ends it like a task.

const (
	// A device takes challengeBurst challenges at once and then one per challengeEvery, which bounds their energy.
	challengeBurst = 12
	challengeEvery = 10 * time.Minute
	// handoffTimeout is how long a challenge waits for a running check, and stepTimeout for the gateway's next step.
	handoffTimeout = 5 * time.Second
	stepTimeout    = 10 * time.Second
	// speedLimitTTL is how long a device advertises the speed that its late answers showed.
	speedLimitTTL record.Millis = 3_600_000
)

// challengeState holds a device's challenges. Provider.mu guards the fields from running on.
type challengeState struct {
	next   chan *challengeRun // hands a challenge to the maintain goroutine
	budget *rate.Limiter

	running      *challengeRun
	speedLimit   uint32
	limitedUntil record.Millis
}

func newChallengeState() challengeState {
	return challengeState{next: make(chan *challengeRun),
		budget: rate.NewLimiter(rate.Every(challengeEvery), challengeBurst)}
}

// A challengeRun connects the RPCs of one challenge to its worker.
type challengeRun struct {
	wire.ChallengeRequest
	gateway record.NodeID
	reply   wire.ChallengeReply
	memory  allotment

	steps   chan challenge.Step
	answers chan challenge.Answer // has an empty answer once the worker is ready
	done    <-chan struct{}
	cancel  context.CancelCauseFunc
	cause   func() error
}

var (
	errChallengeOver = errors.New("the challenge has ended")
	errTaskArrived   = errors.New("a task needs the device")
)

func unavailable(err error) error { return wire.Refuse(wire.Unavailable, "challenge: "+err.Error()) }

// beginChallenge replies once a worker has allocated the challenge's memory.
func (p *Provider) beginChallenge(
	ctx context.Context, c wire.Caller, q wire.ChallengeRequest,
) (none wire.ChallengeReply, _ error) {
	if err := q.Spec.Validate(); err != nil || int(q.Device) >= len(p.devices) {
		return none, wire.Refuse(wire.Invalid, "challenge: "+cmp.Or(err, errors.New("no such device")).Error())
	}
	d := p.devices[q.Device]
	if total := p.overstatedMemory(d); q.Spec.Keep && total > 0 {
		d.log.Warn("the device is advertised with more memory than the machine has, so that claim is refuted; "+
			"lower --cpu-memory or limits.memory", "machine", humanize.Size(total))
		return wire.ChallengeReply{Capacity: total}, nil
	}
	life, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	r := &challengeRun{ChallengeRequest: q, gateway: c.ID, steps: make(chan challenge.Step),
		answers: make(chan challenge.Answer), done: life.Done(), cancel: cancel,
		cause: func() error { return context.Cause(life) }}
	select {
	case d.challenges.next <- r:
	case <-time.After(handoffTimeout):
		cancel(errors.New("the device is being checked or challenged"))
	case <-ctx.Done():
	}
	if _, err := r.await(ctx); err != nil {
		return none, err
	}
	return r.reply, nil
}

// await returns the worker's next answer. It ends the challenge if the gateway stops waiting.
func (r *challengeRun) await(ctx context.Context) (a challenge.Answer, _ error) {
	select {
	case a = <-r.answers:
		return a, nil
	case <-ctx.Done():
		r.cancel(errors.New("the gateway stopped waiting"))
	case <-r.done:
	}
	return a, unavailable(r.cause())
}

func (p *Provider) stepChallenge(ctx context.Context, c wire.Caller, q wire.ChallengeStep) (challenge.Answer, error) {
	var r *challengeRun
	p.mu.Lock()
	if int(q.Device) < len(p.devices) {
		r = p.devices[q.Device].challenges.running
	}
	p.mu.Unlock()
	if r == nil || r.ID != q.ID || r.gateway != c.ID {
		return challenge.Answer{}, unavailable(errChallengeOver)
	}
	select {
	case r.steps <- q.Step:
	case <-r.done:
	case <-ctx.Done():
	}
	return r.await(ctx)
}

// overstatedMemory returns the machine's memory if the device is its CPU and advertises more, and zero otherwise.
func (p *Provider) overstatedMemory(d *device) uint64 {
	_, total := host.Memory()
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.info.Backend != "cpu" || d.info.VRAM <= total {
		return 0
	}
	return total
}

// runChallenge runs a challenge to its end, unless the device cannot take it now.
func (p *Provider) runChallenge(ctx context.Context, d *device, r *challengeRun) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := p.admitChallenge(d, r); err != nil {
		r.cancel(err)
		return
	}
	finished := make(chan error, 1)
	go func() {
		finished <- d.workers.Challenge(ctx, r.Spec, func(answer func(challenge.Step) (challenge.Answer, error)) error {
			return p.serveSteps(ctx, d, r, answer)
		})
	}()
	select {
	case err := <-finished:
		r.cancel(cmp.Or(err, errChallengeOver))
	case <-r.done:
		cancel()
		<-finished
	}
	r.logEnd(d)
	p.mu.Lock()
	defer p.mu.Unlock()
	d.interrupt, d.challenges.running = nil, nil
	delete(p.slots.active, &r.memory)
	if p.slots.advertisedFull {
		p.advertiser.Soon()
	}
}

// logEnd tells the owner why the device was busy. The manual calls a challenge a device test.
func (r *challengeRun) logEnd(d *device) {
	test := "a gateway's test of the device's speed"
	if r.Spec.Keep {
		test = "a gateway's test of the device's memory"
	}
	if why := r.cause(); errors.Is(why, errChallengeOver) {
		d.log.Debug(test+" has finished", "result", "see meshctl market badge")
	} else {
		d.log.Debug(test+" has stopped early", "why", why)
	}
}

// admitChallenge fits a challenge to the device's free memory and marks it as running.
func (p *Provider) admitChallenge(d *device, r *challengeRun) error {
	memory, _ := host.Memory()
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	r.memory.workerKey = workerKey{"challenge", record.DevicesOf(d.index)}
	use := p.usageLocked(now)[d.index]
	free := d.freeVRAM(use, r.memory.workerKey)
	if d.info.Backend == "cpu" && memory.Total > 0 { // A quarter stays free, so that the owner's programs do not swap.
		free = min(free, memory.Available/4*3)
	}
	if r.Spec.Keep {
		r.Spec.Rows = min(r.Spec.Rows, challenge.RowsWithin(free))
	}
	switch {
	case !p.openLocked(d, now) || d.info.Simulated:
		return errors.New("the device is not on offer now")
	case use.tasks > 0 && !r.Urgent:
		return errTaskArrived
	case r.Spec.Rows == 0 || r.Spec.Bytes() > free:
		return errors.New("the device's memory is in use")
	case !d.challenges.budget.Allow():
		return errors.New("the device has had too many challenges")
	}
	if r.Urgent { // Tasks do not end this challenge, so bids must leave it its memory.
		r.memory.vram, r.memory.need = r.Spec.Bytes(), r.Spec.Bytes()
		p.slots.active[&r.memory] = true
	}
	r.reply = wire.ChallengeReply{Rows: r.Spec.Rows, Shared: use.tasks > 0}
	d.challenges.running, d.interrupt = r, func() { r.cancel(lease.ErrReclaimed) }
	return nil
}

// serveSteps passes the gateway's steps to the worker until the last one has been answered.
func (p *Provider) serveSteps(
	ctx context.Context, d *device, r *challengeRun, answer func(challenge.Step) (challenge.Answer, error),
) (err error) {
	var step challenge.Step
	for a := (challenge.Answer{}); err == nil; a, err = answer(step) {
		select {
		case r.answers <- a:
		case <-ctx.Done():
			return ctx.Err()
		}
		if step.Phase == challenge.Open {
			return nil
		}
		select {
		case step = <-r.steps:
		case <-time.After(stepTimeout):
			return errors.New("the gateway sent no further step")
		case <-ctx.Done():
			return ctx.Err()
		}
		p.mu.Lock()
		open := p.openLocked(d, p.now())
		p.mu.Unlock()
		if !open {
			return errors.New("the device is no longer on offer")
		}
	}
	return err
}

// yieldChallenges ends the challenges on a task's devices for which no job waits.
func (p *Provider) yieldChallenges(on record.DeviceSet) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.devices.in(on) {
		if r := d.challenges.running; r != nil && !r.Urgent {
			r.cancel(errTaskArrived)
		}
	}
}

// limitSpeed lowers a device's advertised speed for a while. A node that is slower than its benchmark, for whatever
// reason, thus corrects its claim instead of being refuted.
func (p *Provider) limitSpeed(_ context.Context, _ wire.Caller, q wire.SpeedLimit) (wire.Ack, error) {
	if int(q.Device) >= len(p.devices) || q.Speed == 0 {
		return wire.Ack{}, wire.Refuse(wire.Invalid, "limit speed: want one of the node's devices and a speed above 0")
	}
	d := p.devices[q.Device]
	d.log.Warn("the device was slower in challenges than in its benchmark, and is advertised as slower for an hour",
		"permille", q.Speed)
	p.mu.Lock()
	defer p.mu.Unlock()
	d.challenges.speedLimit, d.challenges.limitedUntil = q.Speed, p.now()+speedLimitTTL
	p.updateSpeedLocked(d)
	return wire.Ack{}, nil
}

// updateSpeedLocked sets the advertised speed from the benchmark and the speed limit.
func (p *Provider) updateSpeedLocked(d *device) {
	if d.bench.signed == nil {
		return
	}
	speed := d.bench.signed.Value.Speed(p.cfg.Mesh.Params)
	if p.now() < d.challenges.limitedUntil {
		speed = min(speed, d.challenges.speedLimit)
	}
	if speed != d.info.Speed {
		d.info.Speed = speed
		p.advertiser.Soon()
	}
}

func (ds deviceList) identify(context.Context, wire.Caller, wire.Ack) (rep wire.IdentifyReply, _ error) {
	for _, d := range ds {
		rep.UUIDs = append(rep.UUIDs, d.UUID)
	}
	return rep, nil
}
