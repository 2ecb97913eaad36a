package main

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"idlemesh/mesh/meshtest"
)

// TestMain makes the test binary meshctl when it is called so: by a script, and by
// meshctl itself when it starts a worker.
func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "4") // scripts wait more than they work; the flag overrides this
	testscript.Main(m, map[string]func(){"meshctl": main})
}

func TestScripts(t *testing.T) {
	t.Parallel()
	// Scripts have a home of their own, which must not mean compiling Go's library again.
	cache, err := exec.Command("go", "env", "GOCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	testscript.Run(t, testscript.Params{
		Dir:  "testdata",
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"status": status, "setenv": setenv},
		Setup: func(e *testscript.Env) error {
			e.Setenv("IDLEMESH_HOME", filepath.Join(e.WorkDir, "home"))
			e.Setenv("GOCACHE", strings.TrimSpace(string(cache)))
			e.Setenv("BIN", filepath.SplitList(e.Getenv("PATH"))[0]) // with meshctl and nothing else
			return addModules(e)
		},
	})
}

// modules are what scripts run, made once. probe.wasm does what it is told, but each home takes
// seconds to compile it. The others start at once: hello.wasm prints hello, work.wasm does enough
// to be paid, sleep.wasm takes 15 seconds, long.wasm works for minutes and spin.wasm without a pause.
var modules = sync.OnceValues(func() (fs.FS, error) {
	source, err := os.ReadFile("testdata/probe.src")
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "probe")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	main, out := filepath.Join(dir, "main.go"), filepath.Join(dir, "probe.wasm")
	if err := os.WriteFile(main, source, 0o600); err != nil {
		return nil, err
	}
	cmd := exec.Command("go", "build", "-o", out, main)
	cmd.Env = append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm")
	if b, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("build probe: %w\n%s", err, b)
	}
	probe, err := os.ReadFile(out)
	return fstest.MapFS{"probe.wasm": {Data: probe}, "hello.wasm": {Data: meshtest.Guest{Says: "hello\n"}.Wasm()},
		"work.wasm":  {Data: meshtest.Guest{Steps: 3, Spin: 100_000_000}.Wasm()},
		"spin.wasm":  {Data: meshtest.Guest{Steps: 1000, Spin: 1_000_000_000}.Wasm()},
		"sleep.wasm": {Data: meshtest.Guest{Steps: 15, Pause: time.Second, Says: "slept\n"}.Wasm()},
		"long.wasm":  {Data: meshtest.Guest{Steps: 1000, Pause: 300 * time.Millisecond, Spin: 100_000_000}.Wasm()}}, err
})

// addModules copies them into a script's folder.
func addModules(e *testscript.Env) error {
	m, err := modules()
	if err != nil {
		return err
	}
	return os.CopyFS(e.WorkDir, m)
}

// setenv sets a variable to what a file has.
func setenv(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: setenv NAME FILE")
	}
	ts.Setenv(args[0], strings.TrimSpace(ts.ReadFile(args[1])))
}

// status runs a command that must end with the exit status named first.
func status(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: status CODE COMMAND [ARG…]")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	err = ts.Exec(args[1], args[2:]...)
	var exit *exec.ExitError
	got := 0
	if errors.As(err, &exit) {
		got = exit.ExitCode()
	} else {
		ts.Check(err)
	}
	if got != want {
		ts.Fatalf("%v: exit status %d, want %d", args[1:], got, want)
	}
}
