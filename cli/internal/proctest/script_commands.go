package proctest

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

// benchmarked implements the script command "benchmarked HOME", which spares a home's node the seconds of its startup
// benchmark of the CPU.
func benchmarked(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: benchmarked HOME")
	}
	ts.Check(storeBenchmark("meshctl", ts.MkAbs(args[0])))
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
	got := 0
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		got = exit.ExitCode()
	} else {
		ts.Check(err)
	}
	if got != want {
		ts.Fatalf("%v: exit status %d, want %d", args[1:], got, want)
	}
}

// until implements the script command "until PATTERN COMMAND", which repeats COMMAND until its stdout matches PATTERN.
func until(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until PATTERN COMMAND [ARG…]")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	var out, stderr bytes.Buffer
	printed := poll(defaultTimeout, func() bool {
		out.Reset()
		stderr.Reset()
		cmd := ScriptCommand(ts, args[1], args[2:]...)
		cmd.Stdout, cmd.Stderr = &out, &stderr
		err = cmd.Run()
		return want.Match(out.Bytes())
	})
	if !printed {
		ts.Fatalf("%v never printed %q; last output %q, error %v: %s", args[1:], args[0], &out, err, &stderr)
	}
}
