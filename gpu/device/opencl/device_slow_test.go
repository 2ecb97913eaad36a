//go:build slow

package opencl

import (
	"bytes"
	"errors"
	"flag"
	"slices"
	"strings"
	"sync"
	"testing"

	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

var (
	deviceIndex = flag.Int("device", -1, "index of the OpenCL device to test, instead of PoCL's")
	maxGroup    = flag.Uint64("group", simt.LargeGroup, "pretend that work-groups have at most this many threads")
	fast        = flag.Bool("fast", false, "run the portable twins of the fast CUDA kernels")
)

// openDevice opens the device under test. The default is PoCL, without which the test is skipped, because other devices
// may fail the cases that depend on optional features such as subnormal numbers. A library replaces the
// system's loader.
func openDevice(t *testing.T, library ...string) *Backend {
	t.Helper()
	all, err := Devices()
	i := *deviceIndex
	if i < 0 {
		i = slices.IndexFunc(all, func(d Device) bool { return strings.Contains(d.Description, "Portable Computing") })
	}
	if i < 0 {
		t.Skipf("requires pocl-opencl-icd or the flag -device: %d devices, %v", len(all), err)
	}
	cl, err := loadDriver(append(library, libraries()...)...)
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
		b.plan.Fast[name] = *fast
	}
	t.Logf("%s, %d threads per work-group", b.Hardware(), b.program.groupSize)
	b.OnLost(func(err error) { t.Error(err) })
	t.Cleanup(func() { b.Close() })
	return b
}

// OpenThrough is openDevice for the tests outside this package.
var OpenThrough = openDevice

// Slow: a driver with an empty cache compiles every kernel when the device is opened.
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
