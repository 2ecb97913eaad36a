package proctest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// A Process is a command that runs in the background.
type Process struct {
	*os.Process
	timeout time.Duration
	exited  chan struct{}
	err     error // valid once exited is closed
}

// Start starts a command, which is killed when the test ends. Its standard error is appended to the named log, and so
// is its standard output unless the command has one.
func (m *Mesh) Start(log string, cmd *exec.Cmd) *Process {
	m.Helper()
	file, err := os.OpenFile(m.Path(log+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	m.Check(err)
	defer file.Close()
	cmd.Stderr = file
	if cmd.Stdout == nil {
		cmd.Stdout = file
	}
	m.Check(cmd.Start())
	p := &Process{Process: cmd.Process, timeout: m.Timeout, exited: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		close(p.exited)
	}()
	m.Cleanup(func() { _ = p.Stop(os.Kill) })
	return p
}

// Stream starts a command, and returns it with a function that reads its standard output so far. Its standard error is
// appended to the named log, and it is killed when the test ends.
func (m *Mesh) Stream(log string, cmd *exec.Cmd) (p *Process, stdout func() string) {
	m.Helper()
	file, err := os.CreateTemp(m.Dir, "output")
	m.Check(err)
	defer file.Close()
	cmd.Stdout = file
	return m.Start(log, cmd), func() string { return contents(file.Name()) }
}

// Wait waits for the process to exit, for at most the mesh's timeout. It may be called repeatedly.
func (p *Process) Wait() error {
	select {
	case <-p.exited:
		return p.err
	case <-time.After(p.timeout):
		return errors.New("timed out waiting for a process to exit")
	}
}

// Stop sends a signal and waits.
func (p *Process) Stop(signal os.Signal) error {
	_ = p.Signal(signal) // The process may have exited already.
	return p.Wait()
}

// Exited reports whether the process has ended.
func (p *Process) Exited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// LogOf returns the named log. A node's log has the name of its party, and continues over restarts.
func (m *Mesh) LogOf(name string) string { return contents(m.Path(name + ".log")) }

// AwaitLog waits until the named log matches a pattern.
func (m *Mesh) AwaitLog(name, pattern string) {
	m.Helper()
	m.AwaitMatch(pattern, func() string { return m.LogOf(name) })
}

// Logged counts the occurrences of a text in all logs.
func (m *Mesh) Logged(text string) (count int) {
	for _, path := range m.logFiles() {
		count += strings.Count(contents(path), text)
	}
	return count
}

func (m *Mesh) logFiles() []string {
	paths, _ := filepath.Glob(m.Path("*.log"))
	return paths
}

func (m *Mesh) showLogsOfFailure() {
	if !m.Failed() {
		return
	}
	for _, path := range m.logFiles() {
		m.Logf("%s:\n%s", filepath.Base(path), tail(contents(path)))
	}
}
