// Package presence detects a machine's owner by keyboard or mouse activity, a full-screen application or battery power.
//
// It reads only how long ago the last input was, never the input itself. A signal that cannot be read is an error, and
// never counts as absent without a warning. A Monitor is safe for concurrent use.
package presence

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"idlemesh/mesh/provider/policy"
)

const (
	// recentInput is how long input counts as activity. It spans several polls, so that a late one misses nothing.
	recentInput = 5 * time.Second
	// probeTimeout bounds the wait for a display server or a bus that hangs.
	probeTimeout = 2 * time.Second
	// maxAge is how long a reading is reused, so that the devices of one node share it.
	maxAge = 500 * time.Millisecond
)

// A Reading is the state of one signal.
type Reading struct {
	Present bool
	Source  string // the system interface that was asked
	Err     error  // why the signal cannot be read
}

// A Monitor reads the signals of this machine.
type Monitor struct {
	log    *slog.Logger
	probes map[policy.Signals]*probe
}

// New returns a Monitor that logs when a signal becomes readable or unreadable.
func New(log *slog.Logger) *Monitor {
	return &Monitor{log: log, probes: map[policy.Signals]*probe{
		policy.Input: {read: readInput}, policy.Fullscreen: {read: readFullscreen}, policy.Battery: {read: readBattery},
	}}
}

// Present returns those of the wanted signals that are present.
func (m *Monitor) Present(wanted policy.Signals) (present policy.Signals) {
	for _, s := range wanted.Each() {
		if m.Read(s).Present {
			present |= s
		}
	}
	return present
}

// Read reads one signal. It blocks for at most two seconds.
func (m *Monitor) Read(signal policy.Signals) Reading {
	p := m.probes[signal]
	p.mu.Lock()
	defer p.mu.Unlock()
	before, first := p.last, p.at.IsZero()
	if !first && time.Since(p.at) < maxAge {
		return before
	}
	r := p.poll()
	r.Present = r.Present && r.Err == nil
	p.last, p.at = r, time.Now()
	switch {
	case r.Err != nil && before.Err == nil:
		m.log.Warn("a reclaim-on signal cannot be read, so it will not reclaim the device", "signal", signal, "err", r.Err)
	case r.Err == nil && (first || before.Err != nil):
		m.log.Info("watching for the owner", "signal", signal, "source", r.Source)
	}
	return r
}

// A probe calls one system interface, which may hang.
type probe struct {
	read func() Reading

	mu      sync.Mutex
	pending chan Reading // result of a call that timed out; nil if there is none
	last    Reading
	at      time.Time
}

// poll calls read. A call that times out cannot be cancelled, so no other starts until it has returned.
func (p *probe) poll() Reading {
	if p.pending != nil && len(p.pending) == 0 {
		return p.last
	}
	if p.pending == nil {
		result := make(chan Reading, 1)
		go func() { result <- p.read() }()
		p.pending = result
	}
	select {
	case r := <-p.pending:
		p.pending = nil
		return r
	case <-time.After(probeTimeout):
		return Reading{Err: fmt.Errorf("the system did not answer within %v", probeTimeout)}
	}
}
