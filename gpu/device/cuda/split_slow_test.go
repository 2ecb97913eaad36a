//go:build linux && cgo && slow

package cuda_test

import (
	"os"
	"regexp"
	"strconv"
	"testing"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/kerneltest"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// Slow: it interprets thousands of launches.
func TestSplitLaunchesKeepTheirBits(t *testing.T) {
	b, reference := newInterpreter(t).open(t), cpu.New(0)
	defer reference.Close()
	b.UseFastKernels(false)
	b.LimitLaunches(128)
	kerneltest.RunLong(t, b, reference)
	b.UseFastKernels(true)
	b.LimitLaunches(300)
	for _, c := range []kernel.Command{
		selftest.Linear(kernel.Q4K, kernel.Chain, 4, 3000, 256), selftest.Linear(kernel.Q80, kernel.Chain, 17, 3000, 32),
		selftest.Attention(kernel.Attention, 9, 8, 1, 16, 1100), {Op: kernel.Gemm, M: 1, N: 17 * 128, K: 150},
	} {
		c := selftest.NewCase(selftest.Describe(c), selftest.Ordinary, c)
		want, _ := c.Run(reference)
		if got, err := c.Run(b); err != nil || selftest.Compare(got, want, 0) != nil {
			t.Errorf("%s with fast kernels: the result differs from the CPU's: %v", c.Name, err)
		}
	}
}

// The planner's estimates mean something only if the kernels really do less in each slice. The interpreter counts the
// instructions that a warp executes, of which a step may have about 100.
//
// Slow: it interprets loops of up to a million terms.
func TestSlicesAreShort(t *testing.T) {
	const limit, perStep, one = 1000, 100, 1 | 1<<16
	in := newInterpreter(t)
	b := in.open(t)
	b.UseFastKernels(false)
	longest := func(c *selftest.Case, steps uint64) (most int) {
		b.LimitLaunches(steps)
		os.Remove(in.log)
		_, err := c.Run(b)
		log, _ := os.ReadFile(in.log)
		for _, match := range regexp.MustCompile(`(?m)^took (\d+)`).FindAllSubmatch(log, -1) {
			n, _ := strconv.Atoi(string(match[1]))
			most = max(most, n)
		}
		if err != nil {
			t.Fatal(err)
		}
		return most
	}
	for _, cmd := range []kernel.Command{
		{Op: kernel.Gemm, M: 65, N: 64, K: 4000},
		{Op: kernel.Gemm, Flags: kernel.TransB, M: 1, N: 32, K: 100_000},
		{Op: kernel.GemmQ8, M: 1, N: 1, K: 32 * 8000},
		selftest.LinearBack(kernel.Q40, 0, 1, 32, 3000),
		selftest.Experts(kernel.Q40, 0, 1, 32, 3000),
		{Op: kernel.Conv2D, M: 1, N: 1, K: 8000, Params: [10]uint32{1, 1, 1, 1, one, one}},
		{Op: kernel.Conv2DBackData, M: 1, N: 8000, K: 1, Params: [10]uint32{1, 1, 1, 1, one, one}},
		{Op: kernel.Pool2D, M: 1, Params: [10]uint32{100, 100, 1, 1, 100 * one, one, 8: kernel.ReduceMean}},
		{Op: kernel.Softmax, M: 1, N: 1 << 19},
		{Op: kernel.LayerNormBack, M: 1, N: 1 << 19},
		{Op: kernel.Reduce, M: 1, N: 20_000, K: 1, Params: [10]uint32{kernel.ReduceProduct}},
		{Op: kernel.GetRowsBack, M: 20_000, N: 1, K: 1},
		{Op: kernel.Sample, M: 1, N: 8000, Params: [10]uint32{4: 0x3f800000}},
		selftest.Attention(kernel.Attention, 1, 1, 1, 256, 4000),
		selftest.Attention(kernel.AttentionBack, 1, 1, 1, 100_000, 2),
	} {
		c := selftest.NewCase(selftest.Describe(cmd), selftest.Ordinary, cmd)
		whole, sliced := longest(c, 0), longest(c, limit)
		t.Logf("%s: %d instructions, and %d in slices", c.Name, whole, sliced)
		if sliced == 0 || sliced > limit*perStep {
			t.Errorf("%s: want at most %d", c.Name, limit*perStep)
		}
	}
}
