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

// TestMain makes the test binary act as meshctl when it is invoked under that name. Test scripts do this, and so do
// nodes when they start a worker.
func TestMain(m *testing.M) {
	// Run four scripts at a time, even on fewer CPUs, because scripts mostly wait. A -parallel flag on the command
	// line overrides this.
	_ = flag.Set("test.parallel", "4")
	testscript.Main(m, map[string]func(){"meshctl": mainOrCheat})
}

// TestScripts runs the quick scripts of single-node mode.
func TestScripts(t *testing.T) { runScripts(t, "testdata") }

func runScripts(t *testing.T, dir string) {
	t.Parallel()
	// Pass the real Go build cache to the scripts. Each script has its own HOME, so it would otherwise recompile the
	// standard library.
	cache, err := exec.Command("go", "env", "GOCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	testscript.Run(t, testscript.Params{
		Dir:  dir,
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"status": status, "setenv": setenv},
		Setup: func(e *testscript.Env) error {
			e.Setenv("IDLEMESH_HOME", filepath.Join(e.WorkDir, "home"))
			e.Setenv("GOCACHE", strings.TrimSpace(string(cache)))
			e.Setenv("BIN", filepath.SplitList(e.Getenv("PATH"))[0]) // This directory contains only meshctl.
			return addModules(e)
		},
	})
}

// modules builds the modules that scripts run, once. probe.wasm runs the actions in its arguments, but takes seconds
// to compile in each home. The others start immediately: hello.wasm prints hello, work.wasm does enough work to be
// paid, sleep.wasm takes 15 seconds, long.wasm works for minutes with pauses, and spin.wasm works without pauses.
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

// addModules copies the test modules into a script's directory.
func addModules(e *testscript.Env) error {
	m, err := modules()
	if err != nil {
		return err
	}
	return os.CopyFS(e.WorkDir, m)
}

// setenv implements the script command "setenv NAME FILE", which sets a variable to a file's contents.
func setenv(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: setenv NAME FILE")
	}
	ts.Setenv(args[0], strings.TrimSpace(ts.ReadFile(args[1])))
}

// status implements the script command "status CODE COMMAND", which requires that exit status.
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
