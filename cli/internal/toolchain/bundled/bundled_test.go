package bundled

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestEveryGoExampleIsBundled(t *testing.T) {
	mains, _ := filepath.Glob("../../../../wasm-examples/*/main.go")
	for i, path := range mains {
		mains[i] = filepath.Base(filepath.Dir(path))
	}
	if !slices.Equal(mains, Names()) {
		t.Errorf("Names() = %q, want %q", Names(), mains)
	}
}

func TestLoadBuildsOnceAndDropsOlderVersions(t *testing.T) {
	for _, name := range []string{"HOME", "XDG_CACHE_HOME", "LocalAppData"} {
		t.Setenv(name, t.TempDir())
	}
	stale := cachePath("hello", "0123")
	store(stale, "hello", []byte("stale"))
	builds := 0
	build := func(dir string, _ ...string) ([]byte, error) {
		builds++
		return os.ReadFile(filepath.Join(dir, "main.go"))
	}
	for range 2 {
		if got, err := Load("hello", build); err != nil || !strings.Contains(string(got), "package main") {
			t.Fatalf("Load = %q, %v; want the result of the build", got, err)
		}
	}
	if builds != 1 {
		t.Errorf("the module was built %d times, want once", builds)
	}
	if _, err := os.Stat(stale); !os.IsNotExist(err) {
		t.Errorf("the older version is still cached: %v", err)
	}
}
