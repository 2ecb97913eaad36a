// Package proctest runs real meshctl processes for tests, from Go and from txtar scripts.
//
// A party is one user or machine of a [Mesh]. It has a name, a home and a log. The processes share the caches of
// package sandboxtest, get ports that no concurrent test uses, and end with their test, which shows their logs if it
// has failed. A test skips if a tool or root is missing. A Mesh's methods are safe for concurrent use. Only tests
// import this package.
package proctest

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/sandbox/sandboxtest"
)

// defaultTimeout is generous, because it ends only tests that would otherwise hang.
const defaultTimeout = 4 * time.Minute

// A Mesh is a set of parties that run meshctl. A party exists from the first use of its name, and works in single-node
// mode until it joins. Set the fields before the commands that they should affect.
type Mesh struct {
	testing.TB
	// Dir holds the parties' homes and logs, and is the working directory of all commands.
	Dir string
	// Join is the argument of `mesh join`, which Init sets.
	Join string
	// Program is the meshctl of each party for which SetProgram has chosen no other.
	Program string
	// Prepare, if not nil, adjusts each command. Its arguments start with the program, --home and the home.
	Prepare func(party string, cmd *exec.Cmd)
	// Timeout limits each command and each wait.
	Timeout time.Duration

	mint    string // the party that has created the mesh
	env     []string
	mu      *sync.Mutex
	parties map[string]*party
}

type party struct {
	program string
	env     []string
	flags   []string // of its last node
	node    *Process
}

// New returns a mesh without parties, whose program is [Meshctl].
func New(t testing.TB) *Mesh {
	m := &Mesh{
		TB: t, Dir: t.TempDir(), Program: Meshctl(t), Timeout: defaultTimeout,
		env: Environ(t), mu: new(sync.Mutex), parties: map[string]*party{},
	}
	t.Cleanup(m.showLogsOfFailure)
	return m
}

// Environ returns the environment for meshctl and for programs that start it. It clears GOFLAGS, so that the guests
// that meshctl builds share their compiled packages with all others.
func Environ(t testing.TB) []string {
	return slices.Concat(os.Environ(), sandboxtest.Environ(t), []string{"IDLEMESH_HOME=", "IDLEMESH_HUB=off", "GOFLAGS="})
}

// With returns a view of the mesh that reports to a subtest. The processes that it starts end with that subtest.
func (m *Mesh) With(t testing.TB) *Mesh {
	view := *m
	view.TB = t
	return &view
}

// update applies a change to a party, and returns a copy of the result.
func (m *Mesh) update(name string, change func(*party)) party {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.parties[name] == nil {
		m.parties[name] = new(party)
	}
	change(m.parties[name])
	return *m.parties[name]
}

func (m *Mesh) party(name string) party { return m.update(name, func(*party) {}) }

// SetProgram chooses the meshctl of a party's later commands.
func (m *Mesh) SetProgram(name, program string) {
	m.update(name, func(p *party) { p.program = program })
}

// AddEnv adds variables of the form NAME=VALUE to a party's later commands.
func (m *Mesh) AddEnv(name string, variables ...string) {
	m.update(name, func(p *party) { p.env = append(p.env, variables...) })
}

// Command returns a party's meshctl command, which has not started.
func (m *Mesh) Command(name string, args ...string) *exec.Cmd {
	p := m.party(name)
	if p.program == "" {
		p.program = m.Program
	}
	cmd := m.Tool(p.program, append([]string{"--home", m.Path(name)}, args...)...)
	cmd.Env = append(cmd.Env, p.env...)
	if m.Prepare != nil {
		m.Prepare(name, cmd)
	}
	return cmd
}

// Tool returns the command of another program, with the directory and the environment of the mesh.
func (m *Mesh) Tool(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir = m.Dir
	cmd.Env = slices.Clone(m.env)
	cmd.SysProcAttr = childAttributes()
	return cmd
}

// A Result describes a command that has ended.
type Result struct {
	Stdout, Stderr string
	// Code is the exit code, or -1 if the command did not exit by itself.
	Code int
	// Err is nil if Code is zero. It includes the command and its output.
	Err error
}

// Exec runs a command to its end. The output goes through files, because a daemon that the command starts, such as a
// service of Wine, would keep a pipe open.
func (m *Mesh) Exec(cmd *exec.Cmd) Result {
	var files [2]*os.File
	for i := range files {
		f, err := os.CreateTemp(m.Dir, "output")
		if err != nil {
			return Result{Code: -1, Err: err}
		}
		defer os.Remove(f.Name())
		defer f.Close()
		files[i] = f
	}
	cmd.Stdout, cmd.Stderr = files[0], files[1]
	err := cmd.Start()
	if err == nil {
		timeout := time.AfterFunc(m.Timeout, func() { _ = cmd.Process.Kill() })
		err = cmd.Wait()
		timeout.Stop()
	}
	r := Result{Stdout: contents(files[0].Name()), Stderr: contents(files[1].Name()), Code: cmd.ProcessState.ExitCode()}
	if err != nil {
		r.Err = fmt.Errorf("%q: %w: %s%s", cmd.Args, err, r.Stderr, tail(r.Stdout))
	}
	return r
}

// MustExec runs a command to its end and returns its result. It ends the test if the command fails.
func (m *Mesh) MustExec(cmd *exec.Cmd) Result {
	m.Helper()
	r := m.Exec(cmd)
	m.Check(r.Err)
	return r
}

// Try runs a party's command, and returns its standard output without surrounding space.
func (m *Mesh) Try(name string, args ...string) (string, error) {
	r := m.Exec(m.Command(name, args...))
	return strings.TrimSpace(r.Stdout), r.Err
}

// Run runs a party's command, and returns its standard output without surrounding space. It ends the test if the
// command fails.
func (m *Mesh) Run(name string, args ...string) string {
	m.Helper()
	out, err := m.Try(name, args...)
	m.Check(err)
	return out
}

// Retry repeats a party's command until it succeeds, and returns its standard output without surrounding space. It ends
// the test if the command still fails after the mesh's Timeout.
func (m *Mesh) Retry(name string, args ...string) (out string) {
	m.Helper()
	var err error
	poll(m.Timeout, func() bool {
		out, err = m.Try(name, args...)
		return err == nil
	})
	m.Check(err)
	return out
}

// Decode runs a party's command with -o json, and decodes the output into v. It ends the test if either step fails.
func (m *Mesh) Decode(v any, name string, args ...string) {
	m.Helper()
	out := m.Run(name, append([]string{"-o", "json"}, args...)...)
	if err := json.Unmarshal([]byte(out), v); err != nil {
		m.Fatalf("%q: %v: %s", args, err, out)
	}
}

// Check ends the test if err is not nil.
func (m *Mesh) Check(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

// Match ends the test unless the text matches each regular expression, in which ^ and $ match at every line.
func (m *Mesh) Match(text string, patterns ...string) {
	m.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern).MatchString(text) {
			m.Fatalf("nothing matches %#q in:\n%s", pattern, tail(text))
		}
	}
}

// Until waits for a condition.
func (m *Mesh) Until(what string, done func() bool) {
	m.Helper()
	if !poll(m.Timeout, done) {
		m.Fatalf("timed out waiting for %s", what)
	}
}

// AwaitMatch waits until the text that read returns matches a pattern as in Match.
func (m *Mesh) AwaitMatch(pattern string, read func() string) {
	m.Helper()
	want := regexp.MustCompile("(?m)" + pattern)
	var text string
	poll(m.Timeout, func() bool {
		text = read()
		return want.MatchString(text)
	})
	m.Match(text, pattern)
}

// AwaitOutput repeats a party's command until its standard output matches a pattern, whatever its exit code is.
func (m *Mesh) AwaitOutput(pattern, name string, args ...string) {
	m.Helper()
	m.AwaitMatch(pattern, func() string { return m.Exec(m.Command(name, args...)).Stdout })
}

// poll reports whether a condition came to hold in time. It pauses in proportion to the cost of a try, so that a
// condition that starts processes leaves the CPUs to the mesh.
func poll(timeout time.Duration, done func() bool) bool {
	const pauseFactor, shortestPause, longestPause = 6, 20 * time.Millisecond, 700 * time.Millisecond
	for end := time.Now().Add(timeout); ; {
		began := time.Now()
		if done() {
			return true
		}
		if began.After(end) {
			return false
		}
		time.Sleep(min(max(pauseFactor*time.Since(began), shortestPause), longestPause))
	}
}

// Path returns a path in Dir. The path of a party's name is that party's home.
func (m *Mesh) Path(elements ...string) string {
	return filepath.Join(m.Dir, filepath.Join(elements...))
}

// WriteFile writes a file in Dir, creating its directory, and returns its path.
func (m *Mesh) WriteFile(name string, data []byte) string {
	m.Helper()
	m.Check(writeFile(m.Path(name), data))
	return m.Path(name)
}

// ReadFile returns the contents of a file in Dir.
func (m *Mesh) ReadFile(name string) string {
	m.Helper()
	data, err := os.ReadFile(m.Path(name))
	m.Check(err)
	return string(data)
}

func writeFile(path string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o600)
}

// contents returns the text of a file, which is empty if the file does not exist yet.
func contents(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

// tail shortens a text for a test's report.
func tail(text string) string {
	const limit = 4000
	return text[max(0, len(text)-limit):]
}
