package device

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// SelfTest checks that the device reproduces the golden vectors of the exact kernels. With tuneAll, it first tries all
// of the device's fast kernels, and not just those that the test needs. It calls report before each step. If the test
// fails because of fast kernels, they are turned off and it runs again.
//
// A device that passes also stores its choice of fast kernels for later processes, if it has a place for that.
func (d *Device) SelfTest(tuneAll bool, report func(Step)) (r kernel.Report, err error) {
	held, err := d.b.Alloc(1) // The buffer keeps the driver's context alive.
	if err != nil {
		return r, err
	}
	defer d.b.Free(held)
	if tuneAll {
		withTuner(d.b, (*simt.Tuner).RetryRejected)
		r.Choices = d.chooseAll(report)
	}
	report(Step{Total: 1, Name: "golden vectors"})
	err = selftest.Verify(d.b)
	if b, ok := d.b.(interface{ Rejected() []kernel.Choice }); ok { // A CPU has tested ordinary inputs at its start.
		r.Choices = append(r.Choices, b.Rejected()...)
		err = cmp.Or(err, selftest.VerifyCPU(d.b, selftest.Tiny, selftest.Zeros, selftest.Special))
	}
	foundWrong := false
	if errors.Is(err, selftest.ErrInexact) {
		withTuner(d.b, func(t *simt.Tuner) { foundWrong = t.Recheck() })
	}
	if foundWrong {
		r.Choices = d.chooseAll(report)
		report(Step{Total: 1, Name: "golden vectors"})
		err = selftest.Verify(d.b)
	}
	if errors.Is(err, selftest.ErrInexact) {
		r.Inexact, err = err.Error(), nil
	} else if b, ok := d.b.(interface{ StoreChoices() error }); ok && err == nil {
		_ = b.StoreChoices() // A failure costs later processes only the time to tune again.
	}
	return r, err
}

// chooseAll returns the decision about every fast path of the device, and makes those that are open.
func (d *Device) chooseAll(report func(Step)) (all []kernel.Choice) {
	withTuner(d.b, func(t *simt.Tuner) {
		names := simt.FastNames()
		for i, name := range names {
			report(Step{Done: i, Total: len(names), Name: name, Fast: true})
			all = append(all, t.Choose(name))
		}
	})
	return all
}

// Compare measures the kernels that limit inference for about the given duration, and adds their ratios to a report
// from SelfTest. Matmuls are compared with cuBLAS, and decode with the memory's bandwidth. A GPU then runs the kernels
// of training and a whole step, which take their own time and are compared with their estimates.
func (d *Device) Compare(ctx context.Context, r *kernel.Report, limit time.Duration, report func(Step)) error {
	x := d.newBench()
	defer x.s.Close()
	var copied, exact, half, prefill, q4, q8 uint64
	all := []benchmark{
		{"copy", x.setupStream, x.copy, &copied, x.growRows(3, x.setupStream)},
		{"decode Q4_K", nil, x.linear(kernel.Q4K, 1), &q4, nil},
		{"decode Q8_0", nil, x.linear(kernel.Q80, 1), &q8, nil},
		{"prefill Q4_K", nil, x.linear(kernel.Q4K, prefillRows), &prefill, nil},
		{"gemm", x.setupGEMM, x.gemm(kernel.Gemm), &exact, x.growSide},
		{"gemm_half", nil, x.gemm(kernel.GemmHalf), &half, nil},
	}
	if err := x.runAll(ctx, all, limit, report); err != nil {
		return err
	}
	if err := x.realloc(); err != nil {
		return err
	}
	sgemm := d.cuBLASRatio(r, "cuBLAS SGEMM", kernel.F32, x.side)
	bfloat16 := d.cuBLASRatio(r, "cuBLAS in bfloat16", kernel.BF16, x.side)
	var peak uint64
	memory := "copy kernel"
	if b, ok := d.b.(interface{ PeakBandwidth() uint64 }); ok && b.PeakBandwidth() > 0 {
		peak, memory = b.PeakBandwidth(), "peak bandwidth"
	}
	product := func(name string, speed uint64, against kernel.Ratio) kernel.Ratio {
		against.Name, against.Speed = name, speed
		return against
	}
	stream := func(name string, speed uint64) kernel.Ratio {
		return kernel.Ratio{Name: name, Unit: "B", Speed: speed, Baseline: cmp.Or(peak, copied), BaselineName: memory}
	}
	r.Ratios = []kernel.Ratio{
		product("gemm", exact, sgemm), product("gemm_half", half, bfloat16),
		product(fmt.Sprint("prefill Q4_K, ", prefillRows, " rows"), prefill, sgemm),
		stream("decode Q4_K", q4), stream("decode Q8_0", q8), stream("copy", copied),
	}
	workloads, skipped := selectWorkloads(d.Info().OnCPU(), exact, d.maxQuota)
	r.Skipped = append(r.Skipped, skipped...)
	estimated, err := d.compareWithEstimates(ctx, workloads, report)
	r.Ratios = append(r.Ratios, estimated...)
	return err
}

// cuBLASRatio returns a ratio that has only its baseline, which is zero on a device without cuBLAS. A failure of that
// library is no fault of the device, so the report lists it as a skipped workload.
func (d *Device) cuBLASRatio(r *kernel.Report, name string, inputs kernel.DType, side uint32) kernel.Ratio {
	ratio := kernel.Ratio{Unit: "FLOP", BaselineName: name}
	b, ok := d.b.(interface {
		CuBLASRate(kernel.DType, uint32) (uint64, error)
	})
	if !ok {
		return ratio
	}
	var err error
	if ratio.Baseline, err = b.CuBLASRate(inputs, side); err != nil {
		r.Skipped = append(r.Skipped, kernel.SkippedWorkload{Name: name, Reason: err.Error()})
	}
	return ratio
}

// prefillRows is the number of tokens in the prefill benchmark.
const prefillRows = 512

// prefillColumns returns the outputs of the prefill benchmark. A GPU gets the feed-forward width of Llama 3 8B.
func (x *bench) prefillColumns() uint32 {
	const feedForward = 14336
	if x.spare > 0 {
		return min(feedForward, x.rows)
	}
	return min(columns, x.rows)
}

// setupStream allocates a matrix like that of setupGEMV, and two buffers of the same size.
func (x *bench) setupStream() error {
	size := 4 * columns * uint64(x.rows)
	if x.rows < prefillRows {
		return fmt.Errorf("%w: %d bytes is too little memory to run the benchmark", ErrQuota, x.vram)
	}
	if err := x.realloc(size, size, size); err != nil {
		return err
	}
	// As weights, these words have finite scales that are not subnormal.
	weights := kernel.Command{Op: kernel.Fill, M: x.rows, N: columns, Dst: operand(x.a, 0),
		Params: [10]uint32{kernel.FillBits: 0x2a532b71}}
	return x.submit(weights, randomFill(x.b, prefillRows*columns))
}

func (x *bench) copy(part uint32) (uint64, error) {
	n := max(1, x.rows/part)
	return 2 * 4 * columns * uint64(n),
		x.submit(kernel.Command{Op: kernel.Copy, M: n, N: columns, Dst: operand(x.c, 0), A: operand(x.a, 0)})
}

// linear returns a benchmark of a quantized matmul. For one row it reads the whole matrix and counts bytes. Otherwise
// it reads prefillColumns rows of it, and counts FLOP.
func (x *bench) linear(t kernel.DType, m uint32) func(part uint32) (uint64, error) {
	return func(part uint32) (uint64, error) {
		row := uint64(t.Format().Size(columns))
		n := 4 * columns * uint64(x.rows) / row / uint64(part)
		done := n * row
		if m > 1 {
			n = uint64(x.prefillColumns() / part)
			done = 2 * uint64(m) * n * columns
		}
		return done, x.submit(kernel.Command{Op: kernel.GemmGGUF, Flags: kernel.Chain, M: m, N: uint32(n), K: columns,
			Dst: operand(x.c, 0), A: operand(x.b, 0), B: kernel.Operand{Buffer: x.a, Type: t}})
	}
}
