package sandbox

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// useJITCache acts as a worker that adds files to its JIT cache, and returns those that it has found there.
func useJITCache(t *testing.T, d *Device, isCheck bool, files ...string) (found []string) {
	t.Helper()
	dir := d.copyJITCache(t.TempDir())
	found, _ = fs.Glob(os.DirFS(dir), "*") // The pattern is valid.
	for _, name := range files {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if isCheck {
		d.publishJITCache(dir)
	}
	return found
}

func TestHomesShareOnlyTheKernelsThatChecksHaveCompiled(t *testing.T) {
	shared := t.TempDir()
	newHome := func(device string) *Device {
		c := Config{Device: device, Dir: t.TempDir(), Release: NewRelease(shared, nil), Log: slog.New(slog.DiscardHandler)}
		return NewPool(c).Devices()[0]
	}
	expect := func(got []string, want ...string) {
		t.Helper()
		if !slices.Equal(got, want) {
			t.Errorf("the cache has %q, want %q", got, want)
		}
	}
	first, small := newHome("auto"), newHome("cuda:1")
	smallCache := small.copyJITCache(t.TempDir())
	expect(useJITCache(t, first, true, "add", "gemm", "idlemesh-choices-1.json"))
	expect(useJITCache(t, first, false, "own"), "add", "gemm", "idlemesh-choices-1.json")
	useJITCache(t, first, true)
	if err := os.WriteFile(filepath.Join(smallCache, "add"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	small.publishJITCache(smallCache)
	expect(useJITCache(t, newHome("cuda:0"), false), "add", "gemm")

	entries, _ := filepath.Glob(filepath.Join(shared, "*.code"))
	if err := os.Truncate(entries[0], 1000); err != nil {
		t.Fatal(err)
	}
	expect(useJITCache(t, newHome("cuda:0"), true, "repaired"))
	expect(useJITCache(t, newHome("cuda:0"), false), "repaired")

	if private := strings.Split(first.p.cfg.privateDirs(), "\x00"); !slices.Contains(private, shared) {
		t.Errorf("a worker with a driver loses only %q, and could write the shared cache", private)
	}
}
