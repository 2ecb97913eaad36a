//go:build slow && linux && cgo

package cuda_test

import (
	"strings"
	"testing"

	"idlemesh/gpu/device/cuda"
	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"

	"idlemesh/gpu/device/cpu"
)

// Slow: PoCL needs minutes to compile every kernel for the fake driver.
func TestConformance(t *testing.T) { conform(t, openGPU(t, healthyGPU)) }

// The portable twins are slower than the plain kernels, so the trials must find them right and still reject most.
//
// Slow: PoCL compiles every fast kernel for the fake driver.
func TestEveryFastKernelPassesItsTrial(t *testing.T) {
	reported := 0
	choices, err := openGPU(t, healthyGPU).Choices(func(int, int, string) { reported++ })
	if err != nil || reported != len(choices) || len(choices) != len(simt.FastNames()) {
		t.Fatalf("%d choices, %d reports, %v", len(choices), reported, err)
	}
	for _, c := range choices {
		if c.Speedup > 1 && !c.Used || c.Speedup <= simt.MinSpeedup && c.Used || c.Speedup == 0 {
			t.Errorf("%+v", c)
		}
	}
}

// Slow: PoCL compiles the kernels of the trials for the fake driver.
func TestAWrongFastKernelIsNotUsed(t *testing.T) {
	openGPU(t, healthyGPU)
	b, err := cuda.OpenLibrary(driver(t, `-DSKIPPED_KERNEL="gemv"`), healthyGPU)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if err := selftest.Verify(b); err != nil {
		t.Error(err)
	}
	if c := b.Choose("gemv__Q4_K"); c.Used || !strings.Contains(c.Reason, "wrong") {
		t.Errorf("%+v", c)
	}
	b.Force("gemv__Q4_K")
	if selftest.Verify(b) == nil {
		t.Error("the self-test passes with the wrong kernel")
	}
}

// Slow: it loads the fake driver.
func TestCuBLASRateIsZeroWithoutTheLibraryOrTheType(t *testing.T) {
	lib, cuBLAS := driver(t), library(t, "libcublas")
	openGPU(t, healthyGPU)
	for _, tc := range []struct {
		library     string
		inputs      kernel.DType
		isAvailable bool
	}{{cuBLAS, kernel.F32, true}, {cuBLAS, kernel.BF16, false}, {"libnone.so", kernel.F32, false}} {
		b, err := cuda.OpenLibrary(lib, healthyGPU, tc.library)
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		if _, err := b.Alloc(1); err != nil {
			t.Fatal(err)
		}
		if rate, err := b.CuBLASRate(tc.inputs, 32); err != nil || (rate > 0) != tc.isAvailable {
			t.Errorf("%+v: got %d, %v", tc, rate, err)
		}
	}
}

// fixedBuffers gives each Case the same buffers, as a model keeps its weights and its KV cache.
type fixedBuffers struct {
	selftest.Device
	all  []kernel.Buffer
	used int
}

func (f *fixedBuffers) Alloc(uint64) (kernel.Buffer, error) {
	if f.used == len(f.all) {
		h, err := f.Device.Alloc(1 << 14)
		if err != nil {
			return 0, err
		}
		f.all = append(f.all, h)
	}
	f.used++
	return f.all[f.used-1], nil
}

func (f *fixedBuffers) Free(kernel.Buffer) { f.used-- }

// A decode loop repeats its kernels with other positions and grids, which a graph must take over.
//
// Slow: It loads the fake driver, for which PoCL compiles kernels.
func TestGraphFollowsChangingArguments(t *testing.T) {
	b, reference := openGPU(t, healthyGPU), cpu.New(0)
	defer reference.Close()
	b.UseFastKernels(true)
	fixed := &fixedBuffers{Device: b}
	for rows := uint32(62); rows < 68; rows++ {
		c := selftest.NewCase("step", selftest.Ordinary)
		var x kernel.Operand
		for range 4 {
			attention := selftest.Attention(kernel.Attention, 1, 4, 2, 16, rows)
			attention.A = c.Add(kernel.Command{Op: kernel.RMSNorm, M: 1, N: 64, A: x}).Dst
			x = c.Add(attention).Dst
		}
		want, _ := c.Run(reference)
		if got, err := c.Run(fixed); err != nil || selftest.Compare(got, want, 0) != nil {
			t.Fatalf("%d rows: the result differs from the CPU's: %v", rows, err)
		}
	}
	if b.Graphs() != 1 {
		t.Errorf("%d graphs, want one", b.Graphs())
	}
}

// The planner divides these commands, because their intermediate results exceed the scratch memory.
//
// Slow: their operands have hundreds of megabytes.
func TestCommandsBeyondTheScratchMemoryKeepTheirBits(t *testing.T) {
	b, reference := openGPU(t, healthyGPU), cpu.New(0)
	defer reference.Close()
	b.UseFastKernels(false)
	b.Force("attention_wide")
	b.Force("attention_back_tiled")
	bothOperands := selftest.Scaled(kernel.GemmRotated, kernel.Q80, kernel.AddTo, 238, 384, kernel.MaxRotatedDepth-5)
	bothOperands.C = selftest.Present
	long := selftest.SDPA{Sequences: 2, Tokens: 1200, Heads: 6, KVHeads: 2, Dim: 4, Rows: 1200, Flags: kernel.Causal}
	for _, c := range []kernel.Command{
		bothOperands, selftest.Scaled(kernel.GemmHalf, kernel.F32, kernel.TransB, 238, 3, kernel.MaxRotatedDepth/2),
		selftest.Scaled(kernel.GemmRotated, kernel.F32, kernel.TransA|kernel.TransB, 238, 3, kernel.MaxRotatedDepth),
		selftest.Attention(kernel.AttentionBack, 300, 2, 1, 16, 30_000), // The tokens of a head are divided.
		selftest.Attention(kernel.AttentionBack, 1700, 6, 2, 16, 1701),  // Some parts have heads of both KV heads.
		selftest.Attention(kernel.Attention, 2100, 4, 2, 16, 2101),
		selftest.Attention(kernel.Attention, 4096, 2, 1, 16, 4096),
		long.Commands()[0], long.Commands()[1],
	} {
		c := selftest.NewCase(selftest.Describe(c), selftest.Ordinary, c)
		want, _ := c.Run(reference)
		if got, err := c.Run(b); err != nil || selftest.Compare(got, want, 0) != nil {
			t.Errorf("%s: the result differs from the CPU's: %v", c.Name, err)
		}
	}
}
