package engine

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
)

const (
	streamBuffer = 32 << 10
	streamDelay  = 20 * time.Millisecond // longest time that printed text stays buffered
)

var errStopped = errors.New("the run has been stopped")

// outputs holds a run's stdout and stderr, and the quota that all its outputs share.
type outputs struct {
	r              *run
	left           uint64 // bytes left of Limits.Output
	stdout, stderr *stream
}

func newOutputs(r *run) *outputs {
	o := &outputs{r: r, left: r.spec.Limits.Output}
	o.stdout, o.stderr = &stream{o: o, name: "stdout"}, &stream{o: o, name: "stderr"}
	return o
}

func (o *outputs) close() error { return errors.Join(o.stdout.close(), o.stderr.close()) }

func (o *outputs) flush() error { return errors.Join(o.stdout.flush(), o.stderr.flush()) }

func (o *outputs) abandon() {
	o.stdout.abandon()
	o.stderr.abandon()
}

// A stream is stdout or stderr. A write after an idle period is sent immediately; other writes are batched for up to
// streamDelay.
type stream struct {
	o    *outputs
	name string

	mu    sync.Mutex
	w     io.WriteCloser
	buf   []byte
	sent  time.Time
	timer *time.Timer // pending flush of buf
	done  bool
}

// Write implements io.Writer for the guest. Exceeding the output limit stops the run, because guests usually ignore
// errors from printing.
func (s *stream) Write(p []byte) (int, error) {
	if uint64(len(p)) > s.o.left {
		s.o.r.stop(sandbox.OverLimit, fmt.Sprintf("the output limit of %d bytes was reached", s.o.r.spec.Limits.Output))
		return 0, errStopped
	}
	s.o.left -= uint64(len(p))
	s.o.r.sys.moved += uint64(len(p))
	s.o.r.task.save.retain(s.name, p)
	if t := s.o.r.tracer; t.commits() {
		t.printed.Add(s.name, p)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.buf)+len(p) >= streamBuffer || time.Since(s.sent) >= streamDelay {
		return len(p), s.flushLocked(p)
	}
	s.buf = append(s.buf, p...)
	if s.timer == nil {
		s.timer = time.AfterFunc(streamDelay, s.flushOnTimer)
	}
	return len(p), nil
}

func (s *stream) flushOnTimer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timer != nil && !s.done {
		_ = s.flushLocked(nil) // on error, flushLocked stops the run
	}
}

func (s *stream) flush() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.flushLocked(nil)
}

// flushLocked sends the buffered data and then p.
func (s *stream) flushLocked(p []byte) (err error) {
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
	if len(s.buf)+len(p) == 0 {
		return nil
	}
	if s.w == nil {
		if s.w, err = s.o.r.host.Create(s.name); err != nil {
			return s.o.r.abort(err)
		}
	}
	for _, b := range [...][]byte{s.buf, p} {
		if len(b) == 0 {
			continue
		}
		if _, err = s.w.Write(b); err != nil {
			return s.o.r.abort(err)
		}
	}
	s.sent, s.buf = time.Now(), s.buf[:0]
	return nil
}

func (s *stream) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.done {
		return nil
	}
	err := s.flushLocked(nil)
	s.done = true
	if s.w != nil && err == nil {
		err = s.w.Close()
	}
	return err
}

// abandon discards buffered data and ends the stream without calling the Host.
func (s *stream) abandon() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done, s.buf = true, nil
	if s.timer != nil {
		s.timer.Stop()
	}
}

const (
	logLine          = 4 << 10 // bytes per line
	logLines         = 10_000  // lines per run, without sandbox.Spec.WholeLogs
	logBytes         = 1 << 20 // bytes per run, likewise
	logBurst         = 1000    // lines allowed before rate limiting starts
	logInterval      = time.Millisecond
	progressInterval = 20 * time.Millisecond

	maxProgressInterval = 200 * time.Millisecond
)

// A logger forwards log lines and limits their length, number and rate. The rate limit delays the guest instead of
// dropping lines, so the log is the same in every run. It ends after logLines, so that it cannot use up a time limit.
type logger struct {
	r     *run
	lines int
	bytes int
	full  bool
}

func (l *logger) log(level sandbox.Level, text string) {
	if l.full || !l.count(level, text) {
		return
	}
	if !l.r.spec.WholeLogs && (l.lines > logLines || l.bytes > logBytes) {
		l.full, level, text = true, sandbox.Warn, "the log is full: further lines are dropped"
	}
	if early := time.Duration(min(l.lines, logLines)-logBurst)*logInterval - time.Since(l.r.times.began); early > 0 {
		l.r.pause(early)
	}
	l.emit(level, text)
}

// count adds a line to the log's totals. It stops the run and reports false if the line exceeds the output limit.
func (l *logger) count(level sandbox.Level, text string) bool {
	l.lines, l.bytes = l.lines+1, l.bytes+len(text)
	if !l.r.spec.WholeLogs {
		return true
	}
	out, size := l.r.sys.out, uint64(len(level.String())+len(" ")+len(text)+len("\n"))
	if size > out.left {
		l.r.stop(sandbox.OverLimit, fmt.Sprintf("the log has reached the output limit of %d bytes", l.r.spec.Limits.Output))
		return false
	}
	out.left -= size
	return true
}

func (l *logger) emit(level sandbox.Level, text string) {
	l.r.task.save.line(level, text)
	if t := l.r.tracer; t.commits() {
		t.printed.AddLine(snapshot.Line{Level: uint8(level), Text: text})
	}
	l.r.host.Event(sandbox.Event{Kind: sandbox.Log, Level: level, Text: text})
}

// progress rate-limits a guest's progress reports. The last report is always delivered.
type progress struct {
	r       *run
	sent    time.Time
	pending *sandbox.Event
	done    uint64 // of the last report
}

func (p *progress) report(e sandbox.Event) {
	p.pending, p.done = &e, e.Done
	if time.Since(p.sent) >= p.interval() {
		p.flush()
	}
}

// interval returns the least time between two reports. Relaying one interrupts the kernels' threads, so they become
// rarer as the run goes on.
func (p *progress) interval() time.Duration {
	return min(max(time.Since(p.r.times.began)/8, progressInterval), maxProgressInterval)
}

func (p *progress) flush() {
	if p.pending != nil {
		p.r.host.Event(*p.pending)
		p.pending, p.sent = nil, time.Now()
	}
}
