//go:build linux && cgo

package nvml_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"idlemesh/gpu/device/nvml"
)

// fake compiles the fake NVML library and returns its path. The test is skipped if gcc is missing, and fails if the
// library does not compile.
func fake(t *testing.T, flags ...string) string {
	t.Helper()
	cc, err := exec.LookPath("gcc")
	if err != nil {
		t.Skip("gcc is required to build the fake NVML library")
	}
	lib := filepath.Join(t.TempDir(), "libnvidia-ml.so.1")
	if out, err := exec.Command(cc,
		append(flags, "-shared", "-fPIC", "-w", "-o", lib, "testdata/fake.c")...).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return lib
}

// open returns a Sensor whose fake NVML library reports the GPUs described by the string argument. It also returns a
// function that replaces this description.
func open(t *testing.T, lib, gpus string) (s *nvml.Sensor, show func(string)) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "gpus")
	show = func(gpus string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(gpus), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	show(gpus)
	t.Setenv("FAKE_NVML", path)
	s, err := nvml.Open(lib)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s, show
}

func read(t *testing.T, s *nvml.Sensor, ours ...int) []nvml.Sample {
	t.Helper()
	all, err := s.Read(ours)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// TestRead checks the sensor readings, and that an unreachable GPU does not hide the others.
func TestRead(t *testing.T) {
	s, show := open(t, fake(t), "1 60 55 120000 100 40 2 0 72\n0 0 0 0 0 0 0 0 0\n1 -1 -1 -1 0 -1 -1 -1 -1\n")
	if d := s.Driver(); d != "550.54.14" {
		t.Errorf("driver %q", d)
	}
	all := read(t, s, 4242)
	if len(all) != 2 {
		t.Fatalf("%d devices, want 2", len(all))
	}
	x := all[0]
	want := nvml.Sample{Index: 0, UUID: "GPU-00000000-0000-0000-0000-000000000000",
		Available: 20 << 30, Model: "Fake 0", Memory: 24 << 30, Used: 4 << 30,
		Load: 60, ForeignLoad: 40, Foreign: 1,
		Celsius: 55, Milliwatts: 120000, PowerLimit: nvml.Unknown, Energy: 120000, ECC: 2, MIG: 0,
		Display:  nvml.Unknown,
		Throttle: []string{"hardware slowdown", "thermal, by hardware"}}
	if !reflect.DeepEqual(x, want) {
		t.Errorf("read %+v\nwant %+v", x, want)
	}
	const no = nvml.Unknown
	want = nvml.Sample{Index: 2, UUID: thirdGPU, Available: 20 << 30,
		Model: "Fake 2", Memory: 24 << 30, Used: 4 << 30,
		Load: no, ForeignLoad: no,
		Celsius: no, Milliwatts: no, PowerLimit: no, Energy: no, ECC: no, MIG: no, Display: no}
	if !reflect.DeepEqual(all[1], want) {
		t.Errorf("read %+v\nwant %+v", all[1], want)
	}
	if x := read(t, s, 4242)[0]; x.ForeignLoad != 0 {
		t.Errorf("ForeignLoad without new samples = %d, want 0", x.ForeignLoad)
	}
	show("1 60 55 120000 100 -1 0 0 0\n")
	for _, tc := range []struct {
		ours               []int
		processes, foreign int
	}{
		{[]int{100, 4242}, 0, no}, // the total load cannot be attributed, because our workers are running
		{[]int{100}, 1, no},
		{nil, 2, 60},
	} {
		if x := read(t, s, tc.ours...)[0]; x.Foreign != tc.processes || x.ForeignLoad != tc.foreign {
			t.Errorf("with own PIDs %v: got %d foreign processes at %d%% load, want %d at %d%%",
				tc.ours, x.Foreign, x.ForeignLoad, tc.processes, tc.foreign)
		}
	}
}

// TestOldDriver checks that values from functions that the library lacks are Unknown, and that reading them does not
// crash.
func TestOldDriver(t *testing.T) {
	s, _ := open(t, fake(t, "-DOLD"), "1 60 55 120000 100 40 2 0 0\n")
	const no = nvml.Unknown
	want := nvml.Sample{Model: "Fake 0", Memory: no, Used: no, Load: no, ForeignLoad: no, Foreign: no,
		Celsius: 55, Milliwatts: no,
		PowerLimit: no, Energy: no, ECC: no, MIG: no, Display: no}
	if x := read(t, s)[0]; !reflect.DeepEqual(x, want) || s.Driver() != "" {
		t.Errorf("read %+v\nwant %+v", x, want)
	}
}

func TestNoDriver(t *testing.T) {
	if _, err := nvml.Open(filepath.Join(t.TempDir(), "none.so")); !errors.Is(err, nvml.ErrNoDriver) {
		t.Errorf("no library: %v", err)
	}
	lib := fake(t, "-DnvmlInit_v2=something_else")
	if _, err := nvml.Open(lib); !errors.Is(err, nvml.ErrNoDriver) {
		t.Errorf("library without nvmlInit: got %v, want ErrNoDriver", err)
	}
	t.Setenv("FAKE_NVML", "/nonexistent")
	if _, err := nvml.Open(fake(t)); !errors.Is(err, nvml.ErrNoDriver) {
		t.Errorf("no kernel driver: %v", err)
	}
}

// TestDriverDies checks that Read fails while the driver is unavailable and works again once it is back.
func TestDriverDies(t *testing.T) {
	s, show := open(t, fake(t), "1 60 55 120000 100 40 2 0 0\n")
	if err := os.Remove(os.Getenv("FAKE_NVML")); err != nil {
		t.Fatal(err)
	}
	if all, err := s.Read(nil); err == nil {
		t.Errorf("read %+v from a driver that is gone", all)
	}
	show("1 1 1 1 0 -1 0 0 0\n")
	if x := read(t, s)[0]; x.Celsius != 1 {
		t.Errorf("read %+v", x)
	}
}

func TestGarbageSamplesAreIgnored(t *testing.T) {
	t.Setenv("FAKE_NVML_GARBAGE", "1")
	s, _ := open(t, fake(t), "1 60 55 120000 100 40 2 0 0\n")
	for i := range 2 {
		if x := read(t, s)[0]; x.ForeignLoad != 40 {
			t.Errorf("read %d: ForeignLoad = %d, want 40", i, x.ForeignLoad)
		}
	}
}

func TestGraphicsMemoryIsHeld(t *testing.T) {
	t.Setenv("FAKE_NVML_DESKTOP", "1")
	s, _ := open(t, fake(t), "1 60 55 120000 100 40 2 0 0\n")
	if x := read(t, s, 4242)[0]; x.Held != 3<<30 || x.Foreign != 1 {
		t.Errorf("%d bytes are held and %d processes compute, want 3 GiB and 1", x.Held, x.Foreign)
	}
}

const thirdGPU = "GPU-02020202-0202-0202-0202-020202020202"

// Reading one GPU by its UUID does not consume the utilization samples of another.
func TestGPUReadsOnlyItself(t *testing.T) {
	const busy = "1 60 55 0 100 40 0 0 0\n"
	s, show := open(t, fake(t), busy+busy+busy)
	third := nvml.GPU{Sensor: s, UUID: thirdGPU}
	if got, err := third.Read(nil); err != nil || len(got) != 1 || got[0].Model != "Fake 2" || got[0].ForeignLoad != 47 {
		t.Errorf("got %+v, %v", got, err)
	}
	if all := read(t, s); all[0].ForeignLoad != 47 || all[2].ForeignLoad != 0 {
		t.Errorf("loads of %d and %d, want only the third GPU's samples consumed", all[0].ForeignLoad, all[2].ForeignLoad)
	}
	show(busy + busy + "0 0 0 0 0 0 0 0 0\n")
	if _, err := third.Read(nil); err == nil || !strings.Contains(err.Error(), "fallen off the bus") {
		t.Errorf("a lost GPU: %v", err)
	}
}

func TestSecondCloseIsAnError(t *testing.T) {
	t.Setenv("FAKE_NVML", os.DevNull)
	s, err := nvml.Open(fake(t))
	if err == nil {
		err = s.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	if s.Close() == nil {
		t.Error("the second Close succeeded")
	}
}
