package provider

import (
	"context"
	"crypto"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
	"idlemesh/mesh/provider/internal/benchmark"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// attestTimeout is the timeout for writing a benchmark to the ledger. It is short because the first advert waits for
// the write.
const attestTimeout = time.Second

// Measure benchmarks the device in one of the pool's workers and signs the result. The benchmark takes roughly the
// given time limit. Cancelling ctx aborts it. The callback is called before each step, to report progress.
func Measure(
	ctx context.Context, pool *sandbox.Pool, key crypto.Signer, limit time.Duration, report func(frame.Measured),
) (record.Signed[record.Bench], error) {
	return benchmark.Measure(ctx, pool.Devices()[0], key, limit, report)
}

// StoreBench writes b to a file, where running and future providers pick it up. If the file holds a benchmark of other
// hardware, that one is kept in a file beside it, where its device still finds it.
func StoreBench(path string, b record.Signed[record.Bench]) error { return benchmark.Store(path, b) }

// benchState holds what workers have reported about the device. Only its maintain goroutine writes it.
type benchState struct {
	signed     *record.Signed[record.Bench] // nil until there is a valid benchmark
	hardware   string                       // hardware identifier that a benchmark must match
	missing    []string                     // sandbox confinement layers that workers lack
	versions   string                       // software versions that affect results
	size       cpuSize                      // the limits when the device was opened
	running    bool
	tried      bool
	turnedOff  time.Time     // the device's LastTurnOff when tried was last reset
	attested   record.Ref    // last benchmark that the ledger accepted or rejected
	warnedRate record.Amount // rate for which warnOfFloor last logged a warning
}

// updateBench makes sure that the advertised speed comes from a valid benchmark. It loads the stored benchmark. If
// that is missing or invalid, it benchmarks the device, at most once for each set of fast kernels.
func (p *Provider) updateBench(ctx context.Context, d *device) {
	if d.info.Simulated || !d.opened() { // No lock is needed, because only the calling goroutine writes d.info.
		return
	}
	d.noteTurnOff()
	b, err := p.loadBench(d)
	if err != nil && (d.bench.signed == nil || p.subjectOf(d).IsOutdated(d.bench.signed.Value)) {
		b, err = p.measure(ctx, d, err)
	}
	if err == nil && (d.bench.signed == nil || b.Ref() != d.bench.signed.Ref()) {
		p.applyBench(d, b)
	}
	if d.index == 0 {
		p.attest(ctx, d)
	}
}

// noteTurnOff allows another benchmark if one of the device's kernels has been turned off since the last call.
func (d *device) noteTurnOff() {
	if d.workers == nil {
		return
	}
	if at := d.workers.LastTurnOff(); !at.Equal(d.bench.turnedOff) {
		d.bench.turnedOff, d.bench.tried = at, false
	}
}

// The attest method writes the current benchmark result to the ledger. The ledger accepts one result per node per day
// and ignores duplicates.
func (p *Provider) attest(ctx context.Context, d *device) {
	if p.cfg.Post == nil || d.bench.signed == nil || d.bench.attested == d.bench.signed.Ref() {
		return
	}
	short, cancel := context.WithTimeout(ctx, attestTimeout)
	defer cancel()
	err := p.cfg.Post(short, record.Entry{Kind: record.TypeAttest, Idem: d.bench.signed.Ref(), Attest: d.bench.signed})
	if short.Err() != nil || wire.Is(err, wire.Unavailable) {
		return // the next updateBench retries
	}
	d.bench.attested = d.bench.signed.Ref()
	if err != nil {
		d.log.Info("benchmark not recorded in the ledger", "err", err)
	}
}

// The measure method benchmarks the device. The error argument explains why a benchmark is needed, and is returned
// unchanged if the device is busy or not for sale. If the owner reclaims the device, the benchmark is aborted and
// retried later.
func (p *Provider) measure(ctx context.Context, d *device, why error) (b record.Signed[record.Bench], err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p.mu.Lock()
	canMeasure := !d.bench.tried && p.cfg.Gauge > 0 && p.openLocked(d, p.now()) && d.running == 0
	if canMeasure {
		d.interrupt, d.bench.running = cancel, true
	}
	p.mu.Unlock()
	if !canMeasure {
		return b, why
	}
	d.log.Info("measuring the device", "takes", p.cfg.Gauge, "because", why)
	b, err = benchmark.Measure(ctx, d.workers, p.cfg.Key, p.cfg.Gauge, nil)
	p.mu.Lock()
	d.interrupt, d.bench.running = nil, false
	p.mu.Unlock()
	d.bench.tried = ctx.Err() == nil
	if err != nil && d.bench.tried {
		d.log.Warn("speed not measured: the device counts as the slowest", "err", err)
	}
	if err == nil && p.cfg.Bench != "" {
		if err := StoreBench(d.file(p.cfg.Bench), b); err != nil {
			d.log.Warn("cannot store the benchmark", "err", err)
		}
	}
	return b, err
}

// applyBench sets the advertised speed from benchmark b.
func (p *Provider) applyBench(d *device, b record.Signed[record.Bench]) {
	p.mu.Lock()
	d.bench.signed = &b
	p.updateSpeedLocked(d)
	speed := d.info.Speed
	p.advertiser.Soon()
	p.mu.Unlock()
	d.log.Info("device measured", "permille", speed, "gflops", b.Value.FLOPS/1e9, "gbytes", b.Value.Bandwidth/1e9,
		"at", b.Value.At.Time().Format(time.RFC3339))
}

// warnOfFloor logs a warning if the owner's minimum price is so high that the device can never win a job, or never one
// of the gold tier. That happens when the price, adjusted for the device's speed, exceeds the mesh's price ceiling. The
// warning is logged once for each price.
func (p *Provider) warnOfFloor(d *device) {
	if p.cfg.Mesh.Params.Team {
		return
	}
	p.mu.Lock()
	info, floor := d.info, d.policy.Least(d.price.demand)
	// Do not warn until the device's speed is known. A benchmark may have to run first.
	known := info.Simulated || d.bench.signed != nil || d.bench.tried || p.cfg.Gauge == 0
	most := market.HighestFloor(p.maxPriceLocked())
	gold := market.HighestNewRate(record.Gold, p.maxPriceLocked())
	sellsGold := slices.Contains(d.policy.Sells(), record.Gold)
	p.mu.Unlock()
	rate := info.Rate(floor)
	if !known || rate < most && (rate < gold || !sellsGold) {
		d.bench.warnedRate = 0
		return
	}
	if rate == d.bench.warnedRate {
		return
	}
	d.bench.warnedRate = rate
	text := "no job can hire this device: its price floor exceeds the mesh's maximum price for its speed"
	if rate < most {
		text, most = "gold jobs may not afford this device: its floor is for bronze work, and gold costs 54 % more", gold
	}
	d.log.Warn(text, "floor", floor,
		"highest floor", record.Amount(record.MulDiv(uint64(most), uint64(max(info.Speed, 1)), 1000)))
}

func (p *Provider) subjectOf(d *device) benchmark.Subject {
	return benchmark.Subject{
		Node: p.cfg.Key.ID(), Model: d.info.Model, Backend: d.info.Backend, Hardware: d.bench.hardware,
		TurnedOff: d.bench.turnedOff,
	}
}

// loadBench returns the newest stored benchmark that is valid for the device. The first device's file counts for every
// device with the same hardware, because `meshctl bench` writes it whichever device it measures.
func (p *Provider) loadBench(d *device) (record.Signed[record.Bench], error) {
	shared := []string{benchmark.Displaced(p.cfg.Bench, d.bench.hardware)}
	if d.index > 0 {
		shared = append(shared, p.cfg.Bench)
	}
	return p.subjectOf(d).Load(p.now(), d.file(p.cfg.Bench), shared...)
}
