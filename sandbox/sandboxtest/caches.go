package sandboxtest

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"idlemesh/sandbox/internal/sharedcode"
)

// Environ returns the variables with which a process that has a home of its own shares this user's caches: those of
// Go, of the bundled modules, of the GPU drivers and of machine code.
func Environ(t testing.TB) []string {
	t.Helper()
	cache := cacheDir(t)
	settings, err := goSettings()
	if err != nil {
		t.Fatalf("go env: %v", err)
	}
	return []string{
		"GOCACHE=" + settings["GOCACHE"],
		"GOMODCACHE=" + settings["GOMODCACHE"],
		"XDG_CACHE_HOME=" + filepath.Dir(cache),
		sharedcode.Variable + "=" + os.Getenv(sharedcode.Variable),
	}
}

var goSettings = sync.OnceValues(func() (settings map[string]string, err error) {
	output, err := exec.Command("go", "env", "-json", "GOCACHE", "GOMODCACHE").Output()
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(output, &settings)
	return settings, err
})

// cacheDir returns the directory of the tests' caches. A user who has no writable one gets a temporary directory.
func cacheDir(t testing.TB) string {
	dir, err := openCaches()
	if err != nil {
		return filepath.Join(t.TempDir(), cacheName)
	}
	return dir
}

const cacheName = "idlemesh-build"

// openCaches creates the directory of the tests' caches, and turns on the sharing of machine code in this process.
var openCaches = sync.OnceValues(func() (string, error) {
	user, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(user, cacheName)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	if _, chosen := os.LookupEnv(sharedcode.Variable); chosen {
		return dir, nil
	}
	return dir, os.Setenv(sharedcode.Variable, filepath.Join(dir, "machine-code"))
})
