//go:build slow

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/mesh/meshtest"
)

// A processMesh is a mesh of meshctl processes with the default settings. Each member has a home of its own.
type processMesh struct {
	*testing.T
	dir, join string
	generate  []string // the arguments that submit the test's module
}

func newProcessMesh(t *testing.T) *processMesh {
	m := &processMesh{T: t, dir: t.TempDir()}
	module, model := filepath.Join(m.dir, "generate.wasm"), filepath.Join(m.dir, "model.gguf")
	err := errors.Join(os.WriteFile(module, meshtest.BuildExample(t, "generate", "c-shared"), 0o600),
		os.WriteFile(model, storyModel(t), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	m.generate = []string{"submit", module, "--input", "model=" + model, "--max-price", "100", "-o", "json"}
	return m
}

// storyModel returns stories260K from IDLEMESH_TESTDATA. Without that data, it returns random weights of about the
// same shape, which suffice because a check compares kernel results and not text.
func storyModel(t *testing.T) []byte {
	if data := os.Getenv("IDLEMESH_TESTDATA"); data != "" {
		return modeltest.Stories(t, filepath.Join(data, "models"), gguf.Q8)
	}
	var file bytes.Buffer
	random := modeltest.Model{
		Family: "llama", Dim: 64, Hidden: 192, Layers: 5, Heads: 8, KVHeads: 4, Head: 8, Vocab: 512, Type: gguf.Q8,
	}
	if err := random.Write(&file); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

func (m *processMesh) try(home string, args ...string) (stdout, stderr string, err error) {
	var out, errs bytes.Buffer
	cmd := exec.Command("meshctl", append([]string{"--home", filepath.Join(m.dir, home)}, args...)...)
	cmd.Stdout, cmd.Stderr = &out, &errs
	err = cmd.Run()
	return strings.TrimSpace(out.String()), errs.String(), err
}

func (m *processMesh) run(home string, args ...string) string {
	m.Helper()
	out, errs, err := m.try(home, args...)
	if err != nil {
		m.Fatalf("%v: %v: %s", args, err, errs)
	}
	return out
}

func (m *processMesh) decode(text string, into any) {
	m.Helper()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		m.Fatalf("%v: %q", err, text)
	}
}

func (m *processMesh) await(what string, done func() bool) {
	m.Helper()
	for end := time.Now().Add(4 * time.Minute); !done(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(end) {
			m.Fatal("timed out: " + what)
		}
	}
}

// start runs a node until the returned function sends it a signal, or the test ends.
func (m *processMesh) start(program, home string, flags ...string) (stop func(os.Signal)) {
	m.Helper()
	var log bytes.Buffer
	cmd := exec.Command(program, append([]string{"--home", filepath.Join(m.dir, home), "node", "run"}, flags...)...)
	cmd.Stderr = &log
	if cmd.Start() != nil {
		m.Fatal("cannot start " + program)
	}
	stop = func(s os.Signal) { _, _ = cmd.Process.Signal(s), cmd.Wait() }
	m.Cleanup(func() {
		stop(syscall.SIGTERM)
		if m.Failed() {
			m.Logf("%s:\n%s", home, log.Bytes()[max(log.Len()-3000, 0):])
		}
	})
	return stop
}

// found creates the mesh, starts its first gateway and funds the tenant.
func (m *processMesh) found(port int, flags ...string) (stop func(os.Signal)) {
	// At the default price, the small model's tasks would cost nothing.
	m.run("gateway", append([]string{"mesh", "init", "--name", "test", "--parameter", "reserve_ucr_per_hour=100000000",
		"--addr", fmt.Sprint("127.0.0.1:", port)}, flags...)...)
	var show struct{ Join string }
	m.decode(m.run("gateway", "mesh", "show", "-o", "json"), &show)
	m.join = show.Join
	return m.start("meshctl", "gateway", "--gateway", "--keeper")
}

func (m *processMesh) fund() {
	m.await("the gateway", func() bool { _, _, err := m.try("tenant", "mesh", "join", m.join); return err == nil })
	m.await("the deposit", func() bool {
		tenant := m.run("tenant", "key", "show", "-o", "name")
		_, _, err := m.try("gateway", "account", "deposit", tenant, "1000", "--external", "x")
		return err == nil
	})
}

// provider starts a provider, and returns its ID once a job could run on it.
func (m *processMesh) provider(program, home string, flags ...string) (id string, stop func(os.Signal)) {
	m.run(home, "mesh", "join", m.join)
	stop = m.start(program, home, append([]string{"--provider", "--device", "cpu", "--floor", "0"}, flags...)...)
	m.await("the provider", func() bool {
		id, _, _ = m.try(home, "key", "show", "--node", "-o", "name")
		out, _, _ := m.try("tenant", append(slices.Clone(m.generate), "--dry-run", "--node", id)...)
		return strings.Contains(out, `"fit": 1`)
	})
	return id, stop
}

// A checkedResult is the part of the output of submit and job get that concerns checks.
type checkedResult struct {
	Job, State, Stdout string
	Price              int `json:"price_ucr"`
	Attempt            int
	Check              verdict
	Rejected           []verdict
	Tasks              []checkedResult
}

type verdict struct {
	Result        string
	Entry, Rounds int
	Refund        int `json:"refunded_ucr"`
	Call          int `json:"kernel_call"`
}

// TestCheats runs a provider that cheats until it is caught. IDLEMESH_CHEATS=all runs each kind of cheat.
//
// Slow: It runs jobs on a mesh of processes until a sampled check finds the cheat.
func TestCheats(t *testing.T) {
	t.Parallel()
	m, names := newProcessMesh(t), []string{"skipped-matmuls"}
	if os.Getenv("IDLEMESH_CHEATS") == "all" {
		names = slices.Sorted(maps.Keys(meshtest.ModelCheats()))
	}
	m.found(20_000 + rand.IntN(10_000))
	m.fund()
	honest, _ := m.provider("meshctl", "honest")
	var right checkedResult
	m.decode(m.run("tenant", m.story(400, "--verify", "--node", honest)...), &right)
	if right.Check.Result != "passed" || right.Price == 0 {
		t.Fatalf("the honest provider: %+v", right)
	}
	for _, name := range names {
		m.catch(name)
	}
	m.run("tenant", "ledger", "verify")
}

func (m *processMesh) story(tokens int, flags ...string) []string {
	args := []string{"--", "-prompt", "Once", "-temperature", "0", "-steps", fmt.Sprint(tokens)}
	return slices.Concat(m.generate, flags, args)
}

// modified returns the path of a copy of meshctl that has the named cheat.
func (m *processMesh) modified(name string) string {
	exe, err := exec.LookPath("meshctl")
	program := filepath.Join(m.dir, cheatDir+name, "meshctl")
	if err != nil || os.Mkdir(filepath.Dir(program), 0o700) != nil || exec.Command("cp", exe, program).Run() != nil {
		m.Fatal("cannot copy meshctl")
	}
	return program
}

// catch gives a cheating provider jobs, every fourth of them large, until one fails its check.
func (m *processMesh) catch(name string) {
	id, stop := m.provider(m.modified(name), name)
	defer stop(syscall.SIGTERM)
	for n := 1; n < 2000; n++ {
		tokens := 60
		if n%4 == 0 {
			tokens = 400
		}
		job := m.run("tenant", m.story(tokens, "--node", id, "--detach", "-o", "name")...)
		var got checkedResult
		m.await("the check", func() bool {
			m.decode(m.run("tenant", "job", "get", job, "-o", "json"), &got)
			x := got.Tasks[0]
			return len(x.Rejected) > 0 || got.State != "running" && x.Check.Result != "" && x.Check.Result != "pending"
		})
		task := got.Tasks[0]
		if v := append(task.Rejected, task.Check)[0]; v.Result == "failed" {
			m.Logf("%s: caught at job %d, at kernel call %d in %d rounds; %d of %d µcredits refunded",
				name, n, v.Call, v.Rounds, v.Refund, task.Price)
			if v.Refund != task.Price || v.Call == 0 {
				m.Errorf("%s: %+v", name, task)
			}
			if offers := m.run("tenant", "market", "offers"); !strings.Contains(offers, "suspended") {
				m.Errorf("%s is not listed as suspended:\n%s", name, offers)
			}
			m.run("tenant", "job", "cancel", job)
			return
		}
	}
	m.Errorf("%s was never caught", name)
}
