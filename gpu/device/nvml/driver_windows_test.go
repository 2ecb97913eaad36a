package nvml

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// openFake opens one of the fake DLLs that TestWindows in cli/internal/systemtest builds.
func openFake(t *testing.T, name string) *Sensor {
	t.Helper()
	dir := os.Getenv("IDLEMESH_FAKE_DLLS")
	if dir == "" {
		t.Skip("run TestWindows in cli/internal/systemtest, which builds the fake nvml.dll")
	}
	s, err := Open(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func readOne(t *testing.T, s *Sensor) Sample {
	t.Helper()
	all, err := s.Read(nil)
	if err != nil || len(all) != 1 {
		t.Fatalf("read %+v, %v", all, err)
	}
	return all[0]
}

// create creates a file that changes what the fake reports, until the test ends.
func create(t *testing.T, path string) {
	t.Helper()
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Remove(path) })
}

func TestDLLLayoutsMatchHeader(t *testing.T) {
	s := openFake(t, "nvml.dll")
	x := readOne(t, s)
	got := []any{s.Driver(), x.Model, x.Bus, x.Memory, x.Used, x.Celsius, x.Milliwatts, x.PowerLimit, x.Energy, x.ECC,
		x.MIG, x.Display}
	want := []any{"581.29", "Fake GPU", "00000001:65:02.0", int64(8 << 30), int64(1 << 30), 41, 20000, 450000,
		int64(1 << 40), int64(0), Unknown, 1}
	if !slices.Equal(got, want) || !slices.Equal(x.Throttle, []string{"power cap"}) {
		t.Errorf("read %v, throttled by %q\nwant %v", got, x.Throttle, want)
	}
	d, ret := s.lib.deviceByUUID(x.UUID)
	if ret != success || text(d.name()) != x.Model {
		t.Errorf("GPU %q is not found by its UUID: %v", x.UUID, ret)
	}
	if _, ret := s.lib.deviceByUUID("GPU-none"); ret != errNotFound {
		t.Errorf("an unknown UUID gives %v", ret)
	}
}

func TestDesktopIsNotTheOwnersWork(t *testing.T) {
	for _, name := range []string{"nvml.dll", "nvml-old.dll"} {
		t.Run(name, func(t *testing.T) {
			s := openFake(t, name)
			if x := readOne(t, s); x.Foreign != 0 || x.ForeignLoad != 0 || x.Held != 0 {
				t.Errorf("an idle desktop reads as %+v", x)
			}
			create(t, `C:\game`)
			if x := readOne(t, s); x.Foreign != 0 || x.ForeignLoad != 90 {
				t.Errorf("a game reads as %+v", x)
			}
			create(t, `C:\training`)
			if x := readOne(t, s); x.Foreign != 1 {
				t.Errorf("a CUDA program reads as %+v", x)
			}
		})
	}
}

func TestDLLInWorkingDirectoryIsNotLoaded(t *testing.T) {
	openFake(t, "nvml.dll")
	dll, err := os.ReadFile(filepath.Join(os.Getenv("IDLEMESH_FAKE_DLLS"), "nvml.dll"))
	t.Chdir(t.TempDir())
	if err := errors.Join(err, os.WriteFile("planted.dll", dll, 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"planted.dll", "kernel32.dll"} {
		if _, err := Open(name); !errors.Is(err, ErrNoDriver) {
			t.Errorf("Open(%q) = %v, want ErrNoDriver", name, err)
		}
	}
}
