// Package sandboxtest builds Go guests for tests, once for all packages and runs.
//
// It reads a guest's sources in the test's own process, so Go's test cache reruns the test when they change. Modules
// and their machine code are kept in idlemesh-build in the user's cache directory, which can be deleted between
// runs. The functions are safe for concurrent use, also by several processes. Only tests import this package.
package sandboxtest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// moduleLifetime is the age from which a module is removed when another is built.
const moduleLifetime = 3 * 24 * time.Hour

// builds maps a guest's description to a function that builds it once in this process.
var builds sync.Map

// Build returns the main package pkg, built for wasip1 with extra flags of go build. From the first call on, every
// sandbox.Pool of this process that has a Dir shares its machine code with the pools of other tests.
func Build(t testing.TB, pkg string, flags ...string) []byte {
	t.Helper()
	cache := cacheDir(t)
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	g := guest{dir: dir, pkg: pkg, flags: flags}
	build, _ := builds.LoadOrStore(fmt.Sprint(g), sync.OnceValues(func() ([]byte, error) {
		return g.load(filepath.Join(cache, "guests"))
	}))
	module, err := build.(func() ([]byte, error))()
	if err != nil {
		t.Fatalf("build guest %s: %v", pkg, err)
	}
	return bytes.Clone(module)
}

// Example returns a package in wasm-examples, such as "hello", built for wasip1 by Build.
func Example(t testing.TB, name string, flags ...string) []byte {
	t.Helper()
	module := strings.TrimSuffix(reflect.TypeFor[guest]().PkgPath(), "/sandbox/sandboxtest")
	return Build(t, module+"/wasm-examples/"+name, flags...)
}

// A guest describes one build.
type guest struct {
	dir   string // working directory of the go command
	pkg   string
	flags []string
}

// load returns the module from the cache directory, after building it if its sources are new.
func (g guest) load(cache string) ([]byte, error) {
	hash, err := g.hashSources()
	if err != nil {
		return nil, err
	}
	path := filepath.Join(cache, hash+".wasm")
	if module, err := os.ReadFile(path); err == nil {
		return module, nil
	}
	if err := os.MkdirAll(cache, 0o700); err != nil {
		return nil, err
	}
	removeOld(cache)
	scratch, err := os.MkdirTemp(cache, "partial")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(scratch)
	built := filepath.Join(scratch, "module.wasm")
	if _, err := g.goCommand("build", "-o", built); err != nil {
		return nil, err
	}
	if err := os.Rename(built, path); err != nil {
		return nil, err
	}
	return os.ReadFile(path)
}

// goCommand runs the go command on the guest. It uses the settings with which meshctl builds its bundled modules, so
// that both find the same packages in Go's build cache.
func (g guest) goCommand(args ...string) ([]byte, error) {
	cmd := exec.Command("go", slices.Concat(args, g.flags, []string{g.pkg})...)
	cmd.Dir = g.dir
	cmd.Env = append(cmd.Environ(), "GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0", "GOFLAGS=-trimpath -buildvcs=false")
	output, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return nil, fmt.Errorf("%w\n%s", err, exit.Stderr)
	}
	return output, err
}

// removeOld keeps the cache bounded. It ignores errors, because another process may be doing the same.
func removeOld(cache string) {
	entries, _ := os.ReadDir(cache)
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > moduleLifetime {
			_ = os.RemoveAll(filepath.Join(cache, entry.Name()))
		}
	}
}
