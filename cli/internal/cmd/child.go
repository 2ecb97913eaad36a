package cmd

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
)

// A child is a meshctl subprocess that this process started and must stop.
type child struct {
	name string
	cmd  *exec.Cmd
	done chan struct{} // closed after the process has exited and err is set
	err  error
	out  *prefixWriter
}

// startChild starts meshctl with args. Each line of its output goes to w, prefixed with name.
func startChild(name string, args []string, w *sharedWriter) (*child, error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, err
	}
	out := &prefixWriter{name: name, to: w}
	c := &child{name: name, out: out, done: make(chan struct{}),
		cmd: &exec.Cmd{
			Path: exe, Args: append([]string{"meshctl"}, args...), Env: os.Environ(), Stdout: out, Stderr: out,
			SysProcAttr: localnode.Dependent(),
		}}
	started := make(chan error, 1)
	go func() {
		// Pin this goroutine to its thread until the child exits. Linux ties the parent-death signal to the thread
		// that started the child, so the child would be signalled if that thread ended.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := c.cmd.Start()
		started <- err
		if err == nil {
			c.err = c.cmd.Wait()
			close(c.done)
		}
	}()
	return c, <-started
}

func (c *child) exited() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// exitStatus describes how the child exited. Call it only after done is closed.
func (c *child) exitStatus() string {
	if c.err == nil {
		return "exit status 0"
	}
	return c.err.Error()
}

// lastLine returns the child's last line of output.
func (c *child) lastLine() string { return c.out.lastLine() }

// stop asks the child to exit, and kills it if it has not done so in time.
func (c *child) stop() {
	if c.exited() {
		return
	}
	_ = localnode.AskToEnd(c.cmd.Process) // The process may have just exited.
	select {
	case <-c.done:
	case <-time.After(2 * localnode.CloseTime):
		_ = c.cmd.Process.Kill()
		<-c.done
	}
}

// A sharedWriter lets several children write whole lines to one writer.
type sharedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

// A prefixWriter prefixes each line with a name and remembers the last line.
type prefixWriter struct {
	name string
	to   *sharedWriter

	mu            sync.Mutex
	partial, last []byte
}

// maxLine is the maximum number of bytes to buffer while waiting for a newline in a subprocess's output.
const maxLine = 4 << 10

func (p *prefixWriter) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.partial = append(p.partial, b...)
	for {
		i := bytes.IndexByte(p.partial, '\n')
		if i < 0 && len(p.partial) < maxLine {
			return len(b), nil
		}
		if i < 0 {
			i = len(p.partial) - 1
		}
		if line := bytes.TrimSpace(p.partial[:i]); bytes.HasPrefix(line, []byte("try: ")) {
			// Append a "try: ..." hint to the preceding error line, so that lastLine returns both.
			p.last = append(append(p.last, "; "...), line...)
		} else {
			p.last = append(p.last[:0], line...)
		}
		line := term.Clean(string(p.partial[:i]))
		p.partial = append(p.partial[:0], p.partial[i+1:]...)
		p.to.mu.Lock()
		_, err := fmt.Fprintf(p.to.w, "%s | %s\n", p.name, line)
		p.to.mu.Unlock()
		if err != nil {
			return 0, err
		}
	}
}

func (p *prefixWriter) lastLine() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.partial) > 0 {
		return string(p.partial)
	}
	return string(p.last)
}
