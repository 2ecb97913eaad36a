//go:build linux && cgo

package cuda_test

import (
	"errors"
	"math"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/gpu/device/cuda"
	"idlemesh/gpu/kernel"
)

// These are the device indices of the fake driver in testdata. Each simulates a different condition.
const (
	healthyGPU = iota
	tooOldGPU
	noSM70GPU
	crashingGPU
	compileErrorGPU
	takenGPU // Another process uses it in exclusive-process mode.
	spillingGPU
)

const (
	fakeMemory = 512 << 20
	// oldDriver is the compiler flag for CUDA 12.2, which Debian 12 ships.
	oldDriver = "-DVERSION=12020"
)

// driver compiles the fake CUDA driver in testdata, which runs kernels on the CPU through OpenCL.
func driver(t testing.TB, flags ...string) string {
	t.Helper()
	kernels, err := filepath.Abs("../internal/simt/kernels")
	if err != nil {
		t.Fatal(err)
	}
	return library(t, "libcuda", append(flags, `-DKERNELS="`+kernels+`"`)...)
}

// requireOpenCL skips the test unless gcc, the OpenCL headers and the OpenCL loader are installed.
func requireOpenCL(t testing.TB) {
	t.Helper()
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("gcc is required to build the fake CUDA driver")
	}
	probe := exec.Command("gcc", "-shared", "-w", "-o", filepath.Join(t.TempDir(), "probe.so"), "-x", "c", "-",
		"-l:libOpenCL.so.1")
	probe.Stdin = strings.NewReader("#include <CL/cl.h>\n")
	if out, err := probe.CombinedOutput(); err != nil {
		t.Skipf("the packages pocl-opencl-icd and opencl-c-headers are required: %v: %s", err, out)
	}
}

// library compiles testdata/name.c to a shared library and returns its path. A compile error fails the test.
func library(t testing.TB, name string, flags ...string) string {
	t.Helper()
	requireOpenCL(t)
	lib := filepath.Join(t.TempDir(), name+".so")
	args := append([]string{"-shared", "-fPIC", "-O1", "-w", "-o", lib, "testdata/" + name + ".c", "-l:libOpenCL.so.1"},
		flags...)
	if out, err := exec.Command("gcc", args...).CombinedOutput(); err != nil {
		t.Fatalf("compile testdata/%s.c: %v\n%s", name, err, out)
	}
	return lib
}

// openGPU opens a GPU of the fake driver. It skips the test if OpenCL has no device.
func openGPU(t *testing.T, number int) *cuda.Backend {
	t.Helper()
	b, err := cuda.OpenLibrary(driver(t), number)
	if errors.Is(err, cuda.ErrNoGPU) && strings.Contains(err.Error(), "error 100") {
		t.Skip("OpenCL has no device: install pocl-opencl-icd")
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return b
}

// TestRealGPU runs the conformance suite on this machine's first NVIDIA GPU, if there is one.
func TestRealGPU(t *testing.T) {
	b, err := cuda.Open(0)
	if errors.Is(err, cuda.ErrNoGPU) && !hasNVIDIADevice() {
		t.Skipf("this machine has no NVIDIA device: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Log(b.Hardware())
	t.Cleanup(func() { b.Close() })
	conform(t, b)
}

// hasNVIDIADevice reports whether the driver counts a GPU, or the kernel has a device file for one. Open also returns
// ErrNoGPU if the driver's library is missing or broken, so its error alone cannot tell.
func hasNVIDIADevice() bool {
	files, _ := filepath.Glob("/dev/nvidia[0-9]*") // Glob fails only for a malformed pattern.
	return len(files) > 0 || cuda.Count() > 0
}

func TestOpenErrors(t *testing.T) {
	lib := driver(t)
	openGPU(t, healthyGPU)
	for _, tc := range []struct {
		library string
		dev     int
		err     error
		want    string
	}{{lib, tooOldGPU, cuda.ErrOld, "compute capability 6.1"}, {lib, 9, cuda.ErrNoGPU, "invalid device ordinal"},
		{"libnone.so.1", 0, cuda.ErrNoGPU, "libnone.so.1"}, {"libm.so.6", 0, cuda.ErrNoGPU, "missing symbol cuInit"}} {
		_, err := cuda.OpenLibrary(tc.library, tc.dev)
		if !errors.Is(err, tc.err) || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s, GPU %d: got %v, want an error containing %q", tc.library, tc.dev, err, tc.want)
		}
	}
}

func TestExclusiveProcessModeIsReported(t *testing.T) {
	shared, taken := openGPU(t, healthyGPU), openGPU(t, takenGPU)
	if shared.Exclusive() || !taken.Exclusive() {
		t.Errorf("Exclusive is %v in the default mode, and %v in exclusive-process mode",
			shared.Exclusive(), taken.Exclusive())
	}
	_, err := taken.Alloc(4)
	if err == nil || !strings.Contains(err.Error(), "exclusive-process mode, and another process") {
		t.Errorf("Alloc = %v, want an error that names the mode", err)
	}
}

// fill returns a command that sets the first n words of buffer h to word.
func fill(h kernel.Buffer, n uint32, word uint32) kernel.Command {
	return kernel.Command{Op: kernel.Fill, M: 1, N: n, Dst: kernel.Operand{Buffer: h}, Params: [10]uint32{word}}
}

// TestCompileErrorIsReported checks that a JIT compile error includes the driver's log and does not mark the GPU as
// lost.
func TestCompileErrorIsReported(t *testing.T) {
	b := openGPU(t, compileErrorGPU)
	b.OnLost(func(err error) { t.Errorf("lost: %v", err) })
	h, err := b.Alloc(4)
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Launch(nil, []kernel.Command{fill(h, 1, 1)}); err == nil ||
		!strings.Contains(err.Error(), "kernel fill") || !strings.Contains(err.Error(), "line 7") {
		t.Errorf("Launch = %v, want the driver's log", err)
	}
}

// decodeCommands returns the commands for one decode step of a single layer of a small model.
func decodeCommands(b *cuda.Backend) ([]kernel.Command, error) {
	h, err := b.Alloc(1 << 20)
	at := func(t kernel.DType) kernel.Operand { return kernel.Operand{Buffer: h, Type: t} }
	f := at(kernel.F32)
	return []kernel.Command{
		{Op: kernel.RMSNorm, M: 1, N: 64, Dst: f, A: f}, {Op: kernel.Quantize, M: 1, N: 64, Dst: at(kernel.Q8), A: f},
		{Op: kernel.GemmQ8, M: 1, N: 64, K: 64, Dst: f, A: at(kernel.Q8), B: at(kernel.Q8)},
		{Op: kernel.RoPE, M: 1, N: 8, K: 8, Dst: f, A: f, B: f},
		{Op: kernel.KVAppend, M: 1, N: 64, K: 100, Dst: f, A: f, B: f, C: f},
		{Op: kernel.Attention, M: 1, N: 8, K: 8, L: 8, Dst: f, A: f, B: f, C: f, Params: [10]uint32{0, 100}},
		{Op: kernel.Gemm, M: 1, N: 64, K: 64, Flags: kernel.TransB, Dst: f, A: f, B: f},
		{Op: kernel.Sample, M: 1, N: 64, Dst: at(kernel.I32), A: f, Params: [10]uint32{4: math.Float32bits(1)}},
	}, err
}

// BenchmarkPlan measures the time to turn one command into driver launches.
func BenchmarkPlan(b *testing.B) {
	dev, err := cuda.OpenLibrary(driver(b), healthyGPU)
	if err != nil {
		b.Skip(err)
	}
	defer dev.Close()
	cmds, err := decodeCommands(dev)
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		dev.Launches(cmds)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*len(cmds)), "ns/command")
}
