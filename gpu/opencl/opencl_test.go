package opencl

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"idlemesh/gpu/cpu"
	"idlemesh/gpu/internal/dl"
	"idlemesh/gpu/internal/simt"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/kerneltest"
)

var (
	deviceIndex = flag.Int("device", -1, "index of the OpenCL device to test, instead of PoCL's")
	maxGroup    = flag.Uint64("group", simt.LargeGroup, "pretend that work-groups have at most this many threads")
	fast        = flag.Bool("fast", false, "run the portable twins of the fast CUDA kernels")
)

// openDevice opens the device under test. The default is PoCL, without which the test is skipped, because other devices
// may fail the cases that depend on optional features such as subnormal numbers.
func openDevice(t *testing.T) *Backend {
	t.Helper()
	all, err := Devices()
	i := *deviceIndex
	if i < 0 {
		i = slices.IndexFunc(all, func(d Device) bool { return strings.Contains(d.Description, "Portable Computing") })
	}
	if i < 0 {
		t.Skipf("requires pocl-opencl-icd or the flag -device: %d devices, %v", len(all), err)
	}
	cl, err := loadDriver(libraries()...)
	if err != nil || i >= len(all) {
		t.Fatalf("%d devices, %v", len(all), err)
	}
	d := all[i]
	d.maxGroup, d.fastKernels = min(d.maxGroup, *maxGroup), *fast
	b, err := open(cl, d)
	if err != nil {
		t.Fatal(err)
	}
	b.plan.Fast, b.plan.Eager = map[string]bool{}, true
	for _, name := range simt.FastNames() {
		b.plan.Fast[name] = *fast && name != simt.CuBLAS
	}
	t.Logf("%s, %d threads per work-group", b.Hardware(), b.program.groupSize)
	b.OnLost(func(err error) { t.Error(err) })
	t.Cleanup(func() { b.Close() })
	return b
}

// run launches c on d, with the given words as operands A and B, and returns the first n words of Dst.
func run(t *testing.T, d kerneltest.Device, c kernel.Command, n int, inputs ...[]uint32) []uint32 {
	t.Helper()
	var err error
	for i, words := range append([][]uint32{make([]uint32, n)}, inputs...) {
		o := []*kernel.Operand{&c.Dst, &c.A, &c.B}[i]
		if o.Buffer, err = d.Alloc(uint64(4 * len(words))); err != nil {
			t.Fatal(err)
		}
		p, _ := binary.Append(nil, binary.LittleEndian, words)
		if err := d.Write(o.Buffer, 0, p); err != nil {
			t.Fatal(err)
		}
	}
	p, out := make([]byte, 4*n), make([]uint32, n)
	if err := errors.Join(d.Launch(nil, []kernel.Command{c}), d.Read(c.Dst.Buffer, 0, p)); err != nil {
		t.Fatal(err)
	}
	binary.Decode(p, binary.LittleEndian, out)
	return out
}

// The kernels emulate the double precision that these operations have on the CPU, and must get the same bits.
func TestEmulatedDoublesMatchTheCPU(t *testing.T) {
	const n, half = 1 << 15, 32
	rng := rand.New(rand.NewPCG(1, 2))
	words := func(n int, next func(i int) uint32) (all []uint32) {
		for i := range n {
			all = append(all, next(i))
		}
		return all
	}
	anything := words(n, func(int) uint32 { return rng.Uint32() })
	copy(anything, []uint32{0, 1 << 31, 1, 0x7f800000, 0xff800000, 0x49800000, 0x49800001, 0x4f000000, 0xcf000000})
	// Range reduction cancels the most bits near a multiple of π/2.
	nearZeros := words(n, func(i int) uint32 { return math.Float32bits(float32(float64(19*i) * math.Pi / 2)) })
	normal := words(n, func(int) uint32 { return math.Float32bits(float32(3 * rng.NormFloat64())) })
	frequencies := words(half, func(i int) uint32 { return math.Float32bits(float32(math.Pow(1e6, -float64(i)/half))) })
	unary := func(f uint32) kernel.Command {
		return kernel.Command{Op: kernel.Unary, M: 1, N: n, Params: [10]uint32{f}}
	}
	cast := func(from, to kernel.DType) kernel.Command {
		return kernel.Command{Op: kernel.Cast, M: 1, N: n, A: kernel.Operand{Type: from}, Dst: kernel.Operand{Type: to}}
	}
	gpu, reference := openDevice(t), cpu.New(0)
	defer reference.Close()
	for name, tc := range map[string]struct {
		c      kernel.Command
		inputs [][]uint32
	}{
		"sin":            {unary(kernel.Sin), [][]uint32{anything}},
		"cos":            {unary(kernel.Cos), [][]uint32{anything}},
		"sin near zeros": {unary(kernel.Sin), [][]uint32{nearZeros}},
		"cos near zeros": {unary(kernel.Cos), [][]uint32{nearZeros}},
		"rope": {kernel.Command{Op: kernel.RoPE, M: n / (2 * half), N: 1, K: 2 * half, Params: [10]uint32{999_000}},
			[][]uint32{normal, frequencies}},
		"random": {kernel.Command{Op: kernel.Random, M: 1, N: n, Params: [10]uint32{4: kernel.Normal}}, nil},
		"sample": {kernel.Command{Op: kernel.Sample, M: 32, N: n / 32, Dst: kernel.Operand{Type: kernel.I32},
			Params: [10]uint32{4: math.Float32bits(1.5), 5: math.Float32bits(0.9)}}, [][]uint32{normal}},
		"f32 to i32":  {cast(kernel.F32, kernel.I32), [][]uint32{anything}},
		"f32 to i8":   {cast(kernel.F32, kernel.I8), [][]uint32{anything}},
		"i32 to f32":  {cast(kernel.I32, kernel.F32), [][]uint32{anything}},
		"i32 to bf16": {cast(kernel.I32, kernel.BF16), [][]uint32{anything}},
		"i32 to i32":  {cast(kernel.I32, kernel.I32), [][]uint32{anything}},
	} {
		t.Run(name, func(t *testing.T) {
			got, want := run(t, gpu, tc.c, n, tc.inputs...), run(t, reference, tc.c, n, tc.inputs...)
			for i := range got {
				if got[i] != want[i] {
					t.Fatalf("word %d is %#x, want %#x", i, got[i], want[i])
				}
			}
		})
	}
}

func TestMemory(t *testing.T) {
	b := openDevice(t)
	if _, err := b.Alloc(b.Info().VRAM + 1); !errors.Is(err, ErrMemory) {
		t.Errorf("an allocation beyond the device's limit: %v", err)
	}
	var sessions sync.WaitGroup
	for range 4 {
		sessions.Go(func() {
			for range 20 {
				h, err := b.Alloc(1001)
				if err != nil {
					t.Error(err)
					return
				}
				fresh := bytes.Repeat([]byte{1}, 1001)
				fill := kernel.Command{Op: kernel.Fill, M: 1, N: 250, Dst: kernel.Operand{Buffer: h},
					Params: [10]uint32{7}}
				if err := errors.Join(b.Read(h, 0, fresh), b.Launch(nil, []kernel.Command{fill})); err != nil ||
					!bytes.Equal(fresh, make([]byte, 1001)) {
					t.Errorf("a new buffer is not zeroed (%v)", err)
				}
				b.Free(h)
			}
		})
	}
	sessions.Wait()
	stop := make(chan struct{})
	close(stop)
	if err := b.Launch(stop, nil); !errors.Is(err, ErrStopped) {
		t.Errorf("a stopped launch: %v", err)
	}
}

func TestMissingDriver(t *testing.T) {
	if _, err := loadDriver("no-such-library"); !errors.Is(err, ErrNoDevice) {
		t.Errorf("a missing library: %v", err)
	}
	_, err := bind("old", func(name string) dl.Func {
		if name == "clEnqueueFillBuffer" {
			return 0
		}
		return 1
	})
	if !errors.Is(err, ErrNoDevice) || !strings.Contains(err.Error(), "clEnqueueFillBuffer") {
		t.Errorf("a library of OpenCL 1.1: %v", err)
	}
}

func TestDescribe(t *testing.T) {
	type properties = map[uintptr]any
	base := properties{deviceName: "Test GPU\x00", deviceVersion: "OpenCL 3.0 test", deviceType: typeGPU,
		deviceAvailable: 1, deviceCompilerAvailable: 1, deviceAddressBits: 64, deviceEndianLittle: 1,
		deviceSingleFPConfig: fpInfNaN | fpRoundToNearest, deviceMaxWorkGroupSize: 1024, deviceMaxWorkItemSizes: 1024,
		deviceGlobalMemSize: 8 << 30, deviceMaxMemAllocSize: 8 << 30}
	for name, tc := range map[string]struct {
		changed     properties
		gpu         bool
		gib         uint64
		unsupported string
	}{
		"a GPU keeps a reserve":       {nil, true, 7, ""},
		"a limit per buffer":          {properties{deviceMaxMemAllocSize: 2 << 30}, true, 2, ""},
		"a CPU":                       {properties{deviceType: typeCPU}, false, 7, ""},
		"an emulator with every type": {properties{deviceType: 0xf}, false, 7, ""},
		"a software renderer":         {properties{deviceName: "zink (llvmpipe)"}, false, 7, ""},
		"an old version":              {properties{deviceVersion: "OpenCL 1.1 Mesa"}, true, 7, "OpenCL 1.2"},
		"tiny work-groups":            {properties{deviceMaxWorkItemSizes: 1}, true, 7, "work-groups have 1"},
		"32-bit addresses":            {properties{deviceAddressBits: 32}, true, 7, "64-bit"},
		"no compiler":                 {properties{deviceCompilerAvailable: 0}, true, 7, "compiler"},
	} {
		d := describe("test", func(property uintptr) []byte {
			v, ok := tc.changed[property]
			if !ok {
				v = base[property]
			}
			if n, ok := v.(int); ok {
				return binary.LittleEndian.AppendUint64(nil, uint64(n))
			}
			s, _ := v.(string)
			return []byte(s)
		})
		if d.GPU != tc.gpu || d.VRAM != tc.gib<<30 || !strings.Contains(d.Unsupported, tc.unsupported) ||
			(d.Unsupported == "") != (tc.unsupported == "") {
			t.Errorf("%s: %+v", name, d)
		}
		if info := (&Backend{device: d}).Info(); info.Simulated == tc.gpu || info.OnCPU() {
			t.Errorf("%s is sold as %+v", name, info)
		}
	}
}
