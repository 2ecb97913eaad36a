//go:build slow && linux && cgo

package cuda_test

import (
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cuda"
	"idlemesh/gpu/device/internal/ptx"
	"idlemesh/gpu/device/internal/workload"
	"idlemesh/gpu/kernel"
)

// nullGPU opens the driver that computes nothing, and whose events report simulated times.
func nullGPU(t *testing.T, flags ...string) *cuda.Backend {
	t.Helper()
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("gcc is required to build the null GPU's driver")
	}
	lib := filepath.Join(t.TempDir(), "libcuda.so")
	args := append(flags, "-shared", "-fPIC", "-w", `-DLOG="/dev/null"`, "-o", lib, "testdata/nullgpu.c")
	if out, err := exec.Command("gcc", args...).CombinedOutput(); err != nil {
		t.Fatalf("compile testdata/nullgpu.c: %v\n%s", err, out)
	}
	b, err := cuda.OpenLibrary(lib, 0)
	if err == nil {
		t.Cleanup(func() { b.Close() })
		_, err = b.Alloc(1)
	}
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// On the host's clock, both sides of these trials take the same time.
//
// Slow: it compiles a driver for each case.
func TestTunerPrefersTheFastKernelUnlessItIsClearlySlower(t *testing.T) {
	for micros, want := range map[string]bool{"500": true, "2500": true, "5000": false} {
		c := nullGPU(t, "-DKERNEL_US="+micros).Choose("gemv__Q4_K")
		if c.Used != want || c.Speedup == 0 {
			t.Errorf("with %s µs against 2000 µs, and one more launch on each side: %+v", micros, c)
		}
	}
}

// Slow: it compiles a driver for each case.
func TestDecodeKernelsAreTimedWithAColdCache(t *testing.T) {
	for _, tc := range []struct {
		warm, cold string
		used       bool
	}{{"5000", "500", true}, {"500", "5000", false}} {
		b := nullGPU(t, "-DL2_BYTES=75497472", "-DKERNEL_US="+tc.warm, "-DCOLD_US="+tc.cold)
		if c := b.Choose("gemv__Q4_K"); c.Used != tc.used || c.Speedup == 0 {
			t.Errorf("with %s µs from the cache and %s µs from memory, against 2000 µs: %+v", tc.warm, tc.cold, c)
		}
	}
}

// Slow: it compiles a driver.
func TestCompileReportsEveryKernel(t *testing.T) {
	modules, err := cuda.Modules(ptx.Ampere)
	if err != nil {
		t.Fatal(err)
	}
	reports := 0
	err = nullGPU(t).Compile(func(done, total int, name string) {
		if done != reports || total != len(modules) || modules[name] == "" {
			t.Errorf("report %d is for %s, with %d of %d done", reports, name, done, total)
		}
		reports++
	})
	if err != nil || reports != len(modules) {
		t.Errorf("%d reports for %d kernels: %v", reports, len(modules), err)
	}
}

// Slow: it runs every trial.
func TestLaterProcessesReuseTheChoices(t *testing.T) {
	t.Setenv("CUDA_CACHE_PATH", filepath.Join(t.TempDir(), "jit"))
	const name = "gemv__Q4_K"
	first := nullGPU(t, "-DKERNEL_US=5000")
	if err := first.StoreChoices(); err != nil || first.Choose(name).Used {
		t.Fatalf("StoreChoices = %v with %+v", err, first.Choose(name))
	}
	second := nullGPU(t, "-DKERNEL_US=1000")
	if got := second.Choose(name); got != first.Choose(name) {
		t.Errorf("a later process has decided %+v, want %+v", got, first.Choose(name))
	}
	if err := second.StoreChoices(); err != nil {
		t.Fatal(err)
	}
	if got := nullGPU(t, "-DKERNEL_US=5000").Choose(name); !got.Used {
		t.Errorf("a rejection has outlived the next self-test: %+v", got)
	}
}

// Slow: it compiles a driver.
func TestReportTimesTrainingBesideItsEstimate(t *testing.T) {
	b := nullGPU(t, `-DMODEL="NVIDIA GeForce RTX 3090"`)
	b.UseFastKernels(true)
	var r kernel.Report
	if err := device.New(b, 4<<30).Compare(t.Context(), &r, time.Second, nil); err != nil {
		t.Fatal(err)
	}
	for _, w := range workload.All() {
		want := uint64(float64(w.FLOP()) / w.EstimatedSeconds("NVIDIA GeForce RTX 3090"))
		i := slices.IndexFunc(r.Ratios, func(x kernel.Ratio) bool { return x.Name == w.Name })
		if i < 0 || r.Ratios[i].Speed == 0 || r.Ratios[i].Baseline != want {
			t.Errorf("want %s beside an estimate of %d FLOP/s: %+v", w.Name, want, r.Ratios)
		}
	}
}
