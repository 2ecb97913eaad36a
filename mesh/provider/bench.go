package provider

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/durable"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

const (
	// benchLife is how long a measurement counts: dust settles, and drivers change.
	benchLife = 30 * 24 * time.Hour
	// attestFor is how long the keepers may let adverts wait.
	attestFor = time.Second
	// maxBench bounds the file that keeps one, in bytes.
	maxBench = 64 << 10
)

// Measure lets a worker of pool measure the device in about limit, and signs the result.
// Ctx ends it, and report is told of each step before it begins.
func Measure(ctx context.Context, pool *sandbox.Pool, key crypto.Signer, limit time.Duration, report func(frame.Measured)) (record.Signed[record.Bench], error) {
	begin := time.Now()
	hello, result, err := pool.Measure(ctx, limit, report)
	if err != nil {
		return record.Signed[record.Bench]{}, err
	}
	var info kernel.Info
	var m kernel.Measured
	if err := errors.Join(cbor.Unmarshal(hello.Device, &info), cbor.Unmarshal(result, &m)); err != nil {
		return record.Signed[record.Bench]{}, fmt.Errorf("measure: %w", err)
	}
	return record.Sign(key, record.Bench{Model: info.Model, Backend: info.Backend, Hardware: hello.Hardware, FLOPS: m.FLOPS, Bandwidth: m.Bandwidth,
		Tokens: m.Tokens, Write: m.Write, Read: m.Read, At: record.At(begin), Took: record.Span(time.Since(begin))})
}

// StoreBench keeps b in a file, for providers that run or start later.
func StoreBench(path string, b record.Signed[record.Bench]) error {
	return durable.WriteFile(path, b.Raw())
}

// benchState is what workers have found out about the device. Only Run writes it.
type benchState struct {
	signed   *record.Signed[record.Bench] // nil while there is none
	hardware string                       // that a bench must hold for
	missing  []string                     // layers around workers
	versions string                       // that results depend on
	cancel   context.CancelFunc           // ends the measurement that goes on; nil while there is none
	tried    bool
	attested record.Ref    // the last that the log has, or has refused
	tooDear  record.Amount // the rate that the owner was last told is too high
}

// updateBench sees to it that what is advertised was measured: it takes what the file has, or
// measures once where that does not hold.
func (p *Provider) updateBench(ctx context.Context) {
	if p.device.Simulated { // only Run, whose goroutine this is, writes it
		return
	}
	b, err := p.recall()
	if err != nil && p.bench.signed == nil {
		b, err = p.measure(ctx, err)
	}
	if err == nil && (p.bench.signed == nil || b.Ref() != p.bench.signed.Ref()) {
		p.adopt(b)
	}
	p.attest(ctx)
}

// attest puts the bench that is advertised into the log, where anybody finds it later. The
// ledger takes one a day, and the same one once.
func (p *Provider) attest(ctx context.Context) {
	if p.cfg.Post == nil || p.bench.signed == nil || p.bench.attested == p.bench.signed.Ref() {
		return
	}
	short, cancel := context.WithTimeout(ctx, attestFor)
	defer cancel()
	err := p.cfg.Post(short, record.Entry{Kind: record.TypeAttest, Idem: p.bench.signed.Ref(), Attest: p.bench.signed})
	if short.Err() != nil || wire.Is(err, wire.Unavailable) {
		return // the next look tries again
	}
	p.bench.attested = p.bench.signed.Ref()
	if err != nil {
		p.cfg.Log.Info("the bench is not in the log", "err", err)
	}
}

// measure measures the device for a reason, if it is for sale and nothing runs on it. An
// owner who takes it back ends that, and it is measured later.
func (p *Provider) measure(ctx context.Context, why error) (b record.Signed[record.Bench], err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p.mu.Lock()
	mine := !p.bench.tried && p.cfg.Gauge > 0 && p.openLocked(p.now()) && p.slots.running == 0
	if mine {
		p.bench.cancel = cancel
	}
	p.mu.Unlock()
	if !mine {
		return b, why
	}
	p.cfg.Log.Info("measuring the device", "takes", p.cfg.Gauge, "because", why)
	b, err = Measure(ctx, p.cfg.Pool, p.cfg.Key, p.cfg.Gauge, nil)
	p.mu.Lock()
	p.bench.cancel = nil
	p.mu.Unlock()
	p.bench.tried = ctx.Err() == nil
	if err != nil && p.bench.tried {
		p.cfg.Log.Warn("speed not measured: the device counts as the slowest", "err", err)
	}
	if err == nil && p.cfg.Bench != "" {
		if err := StoreBench(p.cfg.Bench, b); err != nil {
			p.cfg.Log.Warn("the bench is not kept", "err", err)
		}
	}
	return b, err
}

// adopt advertises the speed that b shows.
func (p *Provider) adopt(b record.Signed[record.Bench]) {
	p.mu.Lock()
	p.bench.signed = &b
	p.device.Speed = b.Value.Speed(p.cfg.Mesh.Params)
	speed := p.device.Speed
	p.mu.Unlock()
	p.cfg.Log.Info("device measured", "permille", speed, "gflops", b.Value.FLOPS/1e9, "gbytes", b.Value.Bandwidth/1e9, "at", b.Value.At.Time().Format(time.RFC3339))
}

// warnOfFloor tells the owner, once for each price, of a floor at which nobody can hire the
// device: above the mesh's highest price for what it does in an hour.
func (p *Provider) warnOfFloor() {
	p.mu.Lock()
	d, floor := p.device, p.cfg.Policy.Least(p.owner.price.demand)
	known := d.Simulated || p.bench.signed != nil || p.bench.tried || p.cfg.Gauge == 0 // else a measurement will say more
	p.mu.Unlock()
	most := p.cfg.Mesh.Params.Reserve
	rate := d.Rate(floor)
	if !known || rate < most {
		p.bench.tooDear = 0
		return
	}
	if rate != p.bench.tooDear {
		p.bench.tooDear = rate
		p.cfg.Log.Warn("nobody can hire this device: its floor is above what the mesh pays for an hour of its speed",
			"floor", floor, "want below", record.Amount(record.MulDiv(uint64(most), uint64(max(d.Speed, 1)), 1000)))
	}
}

// errOther is why a bench does not count here.
var errOther = errors.New("the last bench is of other hardware")

// recall returns the bench in the file if it holds for this device, now.
func (p *Provider) recall() (b record.Signed[record.Bench], err error) {
	raw, err := readBench(p.cfg.Bench)
	if errors.Is(err, fs.ErrNotExist) {
		return b, errors.New("it was not measured yet")
	}
	if err == nil {
		b, err = record.Open[record.Bench](raw)
	}
	age := p.now() - b.Value.At
	switch {
	case err != nil:
		return b, fmt.Errorf("the last bench cannot be read: %w", err)
	case b.By() != p.cfg.Key.ID():
		return b, errors.New("the last bench is another node's")
	case b.Value.Model != p.device.Model || b.Value.Backend != p.device.Backend || b.Value.Hardware != p.bench.hardware:
		return b, errOther
	case age > record.Span(benchLife) || age < -record.Span(time.Hour):
		return b, errors.New("the last bench is too old")
	}
	return b, nil
}

func readBench(path string) ([]byte, error) {
	if path == "" {
		return nil, fs.ErrNotExist
	}
	info, err := os.Stat(path)
	if err == nil && info.Size() > maxBench {
		err = fmt.Errorf("%d bytes", info.Size())
	}
	if err != nil {
		return nil, err
	}
	return os.ReadFile(path)
}
