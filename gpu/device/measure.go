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
	// grow enlarges the full workload, and reports whether it could. It is nil if the size is fixed.
	grow func() (bool, error)
}

const (
	// minRepeats and maxRepeats bound how often a benchmark is repeated.
	minRepeats, maxRepeats = 3, 2000
	// The first run of a benchmark is used for calibration and does only 1/256 of the full workload.
	initialDivisor = 256
	// copySize is the number of bytes that the transfer benchmarks copy per call.
	copySize = 16 << 20
	// On a GPU, a workload grows until it takes fillTime. A shorter one leaves cores idle while it starts and ends.
	// One that cannot grow is queued up to maxQueuedRuns times, so that the device does not wait for the host.
	fillTime      = 4 * time.Millisecond
	maxQueuedRuns = 16
)

// A bench holds the session and buffers that are used to benchmark a device.
type bench struct {
	s            *Session
	vram         uint64
	busy         time.Duration // device time of the lists that the current run has submitted
	extraRuns    int           // how often submit queues a list again
	spare        uint64        // bytes that a grown workload may allocate; zero unless the device is a GPU
	rows         uint32        // of the matrix that the benchmarks of memory read
	side         uint32        // of the matrices in the GEMM benchmark
	a, b, c      kernel.Buffer
	host         []byte
	token        []kernel.Command
	cmdsPerLayer int // number of decode commands per transformer layer
}

// newBench returns a bench with the initial sizes, which suit a CPU. The caller must close its session.
func (d *Device) newBench() *bench {
	x := &bench{s: d.Session(0, kernel.Reference{}), vram: d.maxQuota, side: minGEMMSide}
	x.rows = uint32(min(x.vram/4, minStream) / (4 * columns))
	if info := d.Info(); info.Backend != "cpu" && !info.Simulated {
		free, _ := d.Check() // A device that fails here also fails the first benchmark.
		x.spare = min(d.maxQuota, cmp.Or(free, d.maxQuota)) / 2
	}
	return x
}

// Measure benchmarks the device for about the given duration. The device must be otherwise idle. Kernels are timed by
// the device's events if it has any, and transfers by the host's clock. Each result is the median of several
// repetitions. If the report callback is not nil, it is called before each step.
func (d *Device) Measure(ctx context.Context, limit time.Duration, report func(Step)) (m kernel.Measured, err error) {
	x := d.newBench()
	x.host = make([]byte, copySize)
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
		{"copies to the device", x.setupCopy, x.write, &m.Write, nil},
		{"copies from the device", nil, x.read, &m.Read, nil},
		{"memory", x.setupGEMV, x.gemv, &m.Bandwidth, x.growRows(1, x.setupGEMV)},
		{"products", x.setupGEMM, x.gemm(kernel.Gemm), &m.FLOPS, x.growSide},
		{"tokens", x.setupDecode, x.decode, &m.Tokens, nil},
	}
}

// run repeats benchmark t for about the duration limit and returns the median work done per second.
func (x *bench) run(ctx context.Context, t benchmark, limit time.Duration) (uint64, error) {
	end := time.Now().Add(limit)
	x.extraRuns = 0
	if t.setup != nil {
		if err := t.setup(); err != nil {
			return 0, err
		}
	}
	part, err := x.calibrate(ctx, t, limit/(2*minRepeats))
	if err == nil && part == 1 {
		err = x.fillDevice(ctx, t)
	}
	if err != nil {
		return 0, err
	}
	// A slow setup must not leave so few samples that one interruption decides their median.
	end = time.Now().Add(max(time.Until(end), limit/2))
	var rates []float64
	for len(rates) < minRepeats || len(rates) < maxRepeats && time.Now().Before(end) {
		rate, _, err := x.rate(ctx, t, part)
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
	if _, _, err := x.rate(ctx, t, initialDivisor); err != nil {
		return 0, err
	}
	for part := uint32(initialDivisor); ; part /= 4 {
		_, took, err := x.rate(ctx, t, part)
		// A small workload runs at a fraction of the device's speed, so one interrupted run must not end the search.
		for try := 1; try < minRepeats && err == nil && part > 1 && 4*took > limit && took < 4*limit; try++ {
			_, took, err = x.rate(ctx, t, part)
		}
		if err != nil || part == 1 || 4*took > limit {
			return part, err
		}
	}
}

// fillDevice enlarges or repeats the workload of benchmark t on a GPU, until it takes fillTime.
func (x *bench) fillDevice(ctx context.Context, t benchmark) error {
	for x.spare > 0 {
		shortest := time.Duration(math.MaxInt64)
		for range minRepeats {
			_, took, err := x.rate(ctx, t, 1)
			if err != nil {
				return err
			}
			shortest = min(shortest, took)
		}
		if shortest >= fillTime {
			return nil
		}
		if t.grow != nil {
			if hasGrown, err := t.grow(); err != nil {
				return err
			} else if hasGrown {
				continue
			}
		}
		x.extraRuns = int(min(fillTime/shortest, maxQueuedRuns-1))
		return nil
	}
	return nil
}

// rate runs benchmark t once. Its time is the device's if it has submitted kernels, and otherwise the host's.
func (x *bench) rate(ctx context.Context, t benchmark, part uint32) (rate float64, took time.Duration, err error) {
	if ctx.Err() != nil {
		return 0, 0, ctx.Err()
	}
	x.busy = 0
	begin := time.Now()
	n, err := t.runOnce(part)
	took = cmp.Or(x.busy, time.Since(begin), 1)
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

// submit runs a list, and adds its device time to x.busy. That is the mean time if the list is repeated.
func (x *bench) submit(cmds ...kernel.Command) (err error) {
	before, runs := x.s.Spent().Busy, 1+x.extraRuns
	var last kernel.Event
	for range runs {
		if last, err = x.s.Submit(cmds); err != nil {
			return err
		}
	}
	err = x.s.Wait(context.Background(), last)
	x.busy += time.Duration((x.s.Spent().Busy - before) / uint64(runs))
	return err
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

// That matrix starts with minStream bytes, to exceed the hardware caches. On a GPU it may grow to maxStream. It never
// exceeds a quarter of the device's memory quota, because an OpenCL driver may limit an operand to that or to 1 GiB.
const minStream, maxStream = 256 << 20, 1 << 30

// growRows returns a function that doubles the matrix. The given setup allocates that many buffers of its size.
func (x *bench) growRows(buffers uint64, setup func() error) func() (bool, error) {
	return func() (bool, error) {
		size := 4 * columns * 2 * uint64(x.rows)
		if size > min(maxStream, x.vram/4) || buffers*size > x.spare {
			return false, nil
		}
		return doubleSize(&x.rows, setup)
	}
}

// doubleSize doubles a benchmark's size and repeats its setup. It returns to the earlier size if that fails, because a
// driver may refuse memory that it has reported as free. A device that has failed also fails the second setup.
func doubleSize(size *uint32, setup func() error) (bool, error) {
	*size *= 2
	if setup() == nil {
		return true, nil
	}
	*size /= 2
	return false, setup()
}

func (x *bench) setupGEMV() error {
	n := uint64(x.rows)
	if n == 0 {
		return fmt.Errorf("%w: %d bytes is too little memory to run the benchmark", ErrQuota, x.vram)
	}
	if err := x.realloc(4*columns*n, 4*columns, 4*n); err != nil {
		return err
	}
	ones := kernel.Command{
		Op: kernel.Fill, M: x.rows, N: columns, Dst: operand(x.a, 0),
		Params: [10]uint32{kernel.FillBits: math.Float32bits(1)},
	}
	return x.submit(ones, randomFill(x.b, columns))
}

func (x *bench) gemv(part uint32) (uint64, error) {
	n := max(1, x.rows/part)
	return 4 * columns * uint64(n), x.submit(kernel.Command{Op: kernel.Gemm, Flags: kernel.TransB,
		M: 1, N: n, K: columns,
		Dst: operand(x.c, 0), A: operand(x.b, 0), B: operand(x.a, 0)})
}

// The square matrices of the GEMM benchmark start with a side of minGEMMSide, whose product takes about 50 ms on a CPU.
// On a GPU they may grow to maxGEMMSide, which has 576 tiles of 128 × 128. A larger product would exceed the
// kernel.MaxFLOP that a tenant's list may cost.
const minGEMMSide, maxGEMMSide = 1536, 3072

func (x *bench) setupGEMM() error {
	elements := x.side * x.side
	size := 4 * uint64(elements)
	if err := x.realloc(size, size, size); err != nil {
		return err
	}
	return x.submit(randomFill(x.a, elements), randomFill(x.b, elements))
}

// growSide doubles the side of the matrices.
func (x *bench) growSide() (bool, error) {
	const matrices = 3
	side := 2 * uint64(x.side)
	if side > maxGEMMSide || matrices*4*side*side > x.spare {
		return false, nil
	}
	return doubleSize(&x.side, x.setupGEMM)
}

func (x *bench) gemm(op kernel.Op) func(part uint32) (uint64, error) {
	return func(part uint32) (uint64, error) {
		m := x.side / part
		flop := 2 * uint64(m) * uint64(x.side) * uint64(x.side)
		return flop, x.submit(kernel.Command{Op: op, M: m, N: x.side, K: x.side,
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
