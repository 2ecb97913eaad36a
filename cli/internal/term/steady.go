package term

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// logStall is how long a write to a log may block before later lines are dropped.
const logStall = time.Second

// A steadyLog writes lines to a log, and drops them instead of blocking or failing if the log's reader stops. It is
// safe for concurrent use.
type steadyLog struct {
	w io.Writer

	mu      sync.Mutex
	stalled chan error // receives when a write that has blocked ends; nil if there is none
	dropped int
}

// OutliveLogReader makes a server independent of whoever reads its standard error. Writes to t.Err then never fail, and
// only the first one waits for a reader that has stopped. A reader that returns is told how much it has missed. The
// process survives a broken pipe until stop is called.
func (t *Terminal) OutliveLogReader() (stop func()) {
	// The signal is caught and discarded. Ignoring it would also keep the process alive, but child processes would
	// inherit that.
	brokenPipes := make(chan os.Signal, 1)
	signal.Notify(brokenPipes, syscall.SIGPIPE)
	t.Err = &steadyLog{w: t.Err}
	return func() { signal.Stop(brokenPipes) }
}

// Write implements io.Writer.
func (l *steadyLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stalled != nil {
		select {
		case <-l.stalled:
			l.stalled = nil
		default:
			l.dropped++
			return len(line), nil
		}
	}
	var text []byte
	if l.dropped > 0 {
		text = fmt.Appendf(nil, "warn: %d lines are missing here, because the log's reader had stopped\n", l.dropped)
		l.dropped = 0
	}
	text = append(text, line...)
	written := make(chan error, 1)
	go func() { // Nothing can interrupt a write to a pipe, so this goroutine may outlive the call.
		_, err := l.w.Write(text)
		written <- err
	}()
	timer := time.NewTimer(logStall)
	defer timer.Stop()
	select {
	case <-written: // An error could be reported only to the same log.
	case <-timer.C:
		l.stalled = written
	}
	return len(line), nil
}
