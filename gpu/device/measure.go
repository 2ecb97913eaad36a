package device

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"idlemesh/gpu/kernel"
)

// A Step tells the progress callback of Device.Measure how many benchmarks are done and which one is next.
type Step struct {
	Done, Total int
	Name        string // benchmark or kernel that is about to run
	Fast        bool   // Name is a fast path
	Case        string // conformance case that is about to run
}

// A benchmark times one device operation. Its runOnce function performs 1/part of the full workload, so that slow
// devices can finish in time. It returns the work done, in bytes, FLOP or thousandths of a token.
type benchmark struct {
	name    string
	setup   func() error
	runOnce func(part uint32) (uint64, error)
	result  *uint64 // receives the median work done per second
}

const (
	// minRepeats and maxRepeats bound how often a benchmark is repeated.
	minRepeats, maxRepeats = 3, 2000
	// The first run of a benchmark is used for calibration and does only 1/256 of the full workload.
	initialDivisor = 256
	// copySize is the number of bytes that the transfer benchmarks copy per call.
	copySize = 16 << 20
)

// A bench holds the session and buffers that are used to benchmark a device.
type bench struct {
	s            *Session
	vram         uint64
	a, b, c      kernel.Buffer
	host         []byte
	token        []kernel.Command
	cmdsPerLayer int // number of decode commands per transformer layer
}

// Measure benchmarks the device for about the given duration. The device must be otherwise idle. The benchmarks run
// through a Session, so they include the same validation overhead as real runs. Each result is the median of several
// repetitions. If the report callback is not nil, it is called before each step.
func (d *Device) Measure(ctx context.Context, limit time.Duration, report func(Step)) (m kernel.Measured, err error) {
	x := &bench{s: d.Session(0, kernel.Reference{}), vram: d.maxQuota, host: make([]byte, copySize)}
	defer context.AfterFunc(ctx, func() { x.s.Close() })()
	defer x.s.Close()
	err = x.runAll(ctx, x.benchmarks(&m), limit, report)
	return m, err
}

// runAll divides the time limit among the benchmarks, and runs them in order.
func (x *bench) runAll(ctx context.Context, all []benchmark, limit time.Duration, report func(Step)) (err error) {
	for i, t := range all {
		if report != nil {
			report(Step{Done: i, Total: len(all), Name: t.name})
		}
		if *t.result, err = x.run(ctx, t, limit/time.Duration(len(all))); err != nil {
			return fmt.Errorf("measure %s: %w", t.name, cmp.Or(ctx.Err(), err))
		}
	}
	return nil
}

func (x *bench) benchmarks(m *kernel.Measured) []benchmark {
	return []benchmark{
		{"copies to the device", x.setupCopy, x.write, &m.Write},
		{"copies from the device", nil, x.read, &m.Read},
		{"memory", x.setupGEMV, x.gemv, &m.Bandwidth},
		{"products", x.setupGEMM, x.gemm(kernel.Gemm), &m.FLOPS},
		{"tokens", x.setupDecode, x.decode, &m.Tokens},
	}
}

// run repeats benchmark t for about the duration limit and returns the median work done per second.
func (x *bench) run(ctx context.Context, t benchmark, limit time.Duration) (uint64, error) {
	end := time.Now().Add(limit)
	if t.setup != nil {
		if err := t.setup(); err != nil {
			return 0, err
		}
	}
	part, err := x.calibrate(ctx, t, limit/(2*minRepeats))
	if err != nil {
		return 0, err
	}
	// A slow setup must not leave so few samples that one interruption decides their median.
	end = time.Now().Add(max(time.Until(end), limit/2))
	var rates []float64
	for len(rates) < minRepeats || len(rates) < maxRepeats && time.Now().Before(end) {
		rate, _, err := t.rate(ctx, part)
		if err != nil {
			return 0, err
		}
		rates = append(rates, rate)
	}
	slices.Sort(rates)
	return uint64(rates[len(rates)/2]), nil
}

// calibrate sizes benchmark t so that one run takes about limit or less. It returns the number by which to divide the
// full workload. The first run is an untimed warm-up, because the device may have to compile kernels.
func (x *bench) calibrate(ctx context.Context, t benchmark, limit time.Duration) (uint32, error) {
	if _, _, err := t.rate(ctx, initialDivisor); err != nil {
		return 0, err
	}
	for part := uint32(initialDivisor); ; part /= 4 {
		_, took, err := t.rate(ctx, part)
		// A small workload runs at a fraction of the device's speed, so one interrupted run must not end the search.
		for try := 1; try < minRepeats && err == nil && part > 1 && 4*took > limit && took < 4*limit; try++ {
			_, took, err = t.rate(ctx, part)
		}
		if err != nil || part == 1 || 4*took > limit {
			return part, err
		}
	}
}

func (t benchmark) rate(ctx context.Context, part uint32) (rate float64, took time.Duration, err error) {
	if ctx.Err() != nil {
		return 0, 0, ctx.Err()
	}
	begin := time.Now()
	n, err := t.runOnce(part)
	took = max(time.Since(begin), 1)
	return float64(n) / took.Seconds(), took, err
}

// realloc frees the benchmark's buffers and allocates new ones of the given sizes.
func (x *bench) realloc(sizes ...uint64) error {
	for i, b := range []*kernel.Buffer{&x.a, &x.b, &x.c} {
		if *b != 0 {
			if err := x.s.Free(*b); err != nil {
				return err
			}
			*b = 0
		}
		if i < len(sizes) {
			var err error
			if *b, err = x.s.Alloc(sizes[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (x *bench) submit(cmds ...kernel.Command) error {
	ev, err := x.s.Submit(cmds)
	if err != nil {
		return err
	}
	return x.s.Wait(context.Background(), ev)
}

func (x *bench) setupCopy() error { return x.realloc(copySize) }

func (x *bench) write(part uint32) (uint64, error) {
	return uint64(copySize / part), x.s.Write(x.a, 0, x.host[:copySize/part])
}

func (x *bench) read(part uint32) (uint64, error) {
	return uint64(copySize / part), x.s.Read(x.a, 0, x.host[:copySize/part])
}

// columns is the row length of the matrix used to measure memory bandwidth.
const columns = 4096

// rows returns the row count of the matrix that the memory bandwidth benchmark reads. The matrix takes 256 MiB, to
// exceed the hardware caches, but at most a quarter of the device's memory quota.
func (x *bench) rows() uint32 { return uint32(min(x.vram/4, 256<<20) / (4 * columns)) }

func (x *bench) setupGEMV() error {
	n := uint64(x.rows())
	if n == 0 {
		return fmt.Errorf("%w: %d bytes is too little memory to run the benchmark", ErrQuota, x.vram)
	}
	if err := x.realloc(4*columns*n, 4*columns, 4*n); err != nil {
		return err
	}
	ones := kernel.Command{
		Op: kernel.Fill, M: x.rows(), N: columns, Dst: operand(x.a, 0),
		Params: [10]uint32{kernel.FillBits: math.Float32bits(1)},
	}
	return x.submit(ones, randomFill(x.b, columns))
}

func (x *bench) gemv(part uint32) (uint64, error) {
	n := max(1, x.rows()/part)
	return 4 * columns * uint64(n), x.submit(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB,
		M: 1, N: n, K: columns,
		Dst: operand(x.c, 0), A: operand(x.b, 0), B: operand(x.a, 0)})
}

// gemmSize is the dimension of the square matrices in the GEMM benchmark. One multiplication takes about 50 ms on a
// CPU and a few milliseconds on a GPU.
const gemmSize = 1536

func (x *bench) setupGEMM() error {
	const size = 4 * gemmSize * gemmSize
	if err := x.realloc(size, size, size); err != nil {
		return err
	}
	return x.submit(randomFill(x.a, gemmSize*gemmSize), randomFill(x.b, gemmSize*gemmSize))
}

func (x *bench) gemm(op kernel.Op) func(part uint32) (uint64, error) {
	return func(part uint32) (uint64, error) {
		m := gemmSize / part
		return 2 * gemmSize * gemmSize * uint64(m), x.submit(kernel.Command{Op: op, M: m, N: gemmSize, K: gemmSize,
			Dst: operand(x.c, 0), A: operand(x.a, 0), B: operand(x.b, 0)})
	}
}

func operand(b kernel.Buffer, off uint64) kernel.Operand {
	return kernel.Operand{Buffer: b, Offset: off}
}

// randomFill returns a command that fills buffer b with n normally distributed float32 values.
func randomFill(b kernel.Buffer, n uint32) kernel.Command {
	return kernel.Command{
		Op: kernel.Random, M: 1, N: n, Dst: operand(b, 0),
		Params: [10]uint32{kernel.RNGSeed: 1, kernel.RNGSeedHigh: 2, kernel.RandomDistribution: kernel.Normal},
	}
}
