package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

// TestQuickNodeScripts runs the scripts that start few nodes and wait for no timer.
func TestQuickNodeScripts(t *testing.T) { runNodeScripts(t, "testdata/node/quick") }

// addExample builds a module from wasm-examples into a script's directory.
func addExample(e *testscript.Env, name string) error {
	build := exec.Command("go", "build", "-o", filepath.Join(e.WorkDir, name+".wasm"), "../../wasm-examples/"+name)
	build.Env = append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm")
	if output, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, output)
	}
	return nil
}

func runNodeScripts(t *testing.T, dir string, examples ...string) {
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Dir: dir,
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"until": until, "crash": crash, "setenv": setenv, "public": public, "status": status,
			"stripe": stripe, "race": race,
		},
		Setup: func(e *testscript.Env) error {
			e.Setenv("IDLEMESH_HOME", filepath.Join(e.WorkDir, "home"))
			// Stay below the ephemeral port range, so that the OS does not give these ports to other processes.
			port := 20_000 + rand.IntN(10_000)
			for i, name := range []string{"ADDR", "ADDR2", "ADDR3", "ADDR4"} {
				e.Setenv(name, fmt.Sprintf("127.0.0.1:%d", port+i))
			}
			err := addModules(e)
			for _, name := range examples {
				err = errors.Join(err, addExample(e, name))
			}
			return err
		},
	})
}

// This function implements the script command "until PATTERN COMMAND", which repeats COMMAND until its stdout matches
// PATTERN.
func until(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until PATTERN COMMAND [ARG…]")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	var out, stderr bytes.Buffer
	for end := time.Now().Add(3 * time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		out.Reset()
		stderr.Reset()
		cmd := exec.Command(args[1], args[2:]...)
		cmd.Env = append(os.Environ(), "IDLEMESH_HOME="+ts.Getenv("IDLEMESH_HOME"))
		cmd.Dir, cmd.Stdout, cmd.Stderr = ts.Getenv("WORK"), &out, &stderr
		err = cmd.Run()
		if want.Match(out.Bytes()) {
			return
		}
	}
	ts.Fatalf("%v never printed %q; last output %q, error %v: %s", args[1:], args[0], &out, err, &stderr)
}

// crash implements the script command "crash FILE", which kills the process whose PID is in a node's address file.
func crash(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: crash FILE")
	}
	var h struct{ PID int }
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(args[0])), &h))
	p, err := os.FindProcess(h.PID)
	ts.Check(err)
	ts.Check(p.Kill())
}

// public implements the script command "public FILE JSON", which copies the public_key field of JSON to FILE.
func public(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: public FILE JSON")
	}
	var k struct {
		Key string `json:"public_key"`
	}
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(args[1])), &k))
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(k.Key), 0o600))
}
