package engine

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"idlemesh/sandbox"
)

// usage returns the cumulative usage. It is safe to call from any goroutine.
func (r *run) usage() sandbox.Usage {
	cpu := int64(r.times.thread.now()) - r.times.cpu.Load() - r.times.kernel.Load()
	u := sandbox.Usage{Wall: uint64(time.Since(r.times.began).Milliseconds()) + 1, CPU: uint64(max(cpu, 0)),
		Memory: r.mem.held(), Idle: r.times.idle.millis(),
		Fuel: r.fuel.seen.Load()}
	r.life.mu.Lock()
	acc := r.life.acc
	r.life.mu.Unlock()
	if acc != nil {
		s := acc.Spent()
		u.Work, u.Kernel, u.FLOP, u.Bytes, u.Relaxed = s.Work, s.Busy, s.FLOP, s.Bytes, s.Relaxed
	}
	return u
}

// sinceResume returns the part of u that was consumed after the run resumed from a snapshot.
func (r *run) sinceResume(u sandbox.Usage) sandbox.Usage {
	b := r.task.before
	u.Fuel, u.Work, u.FLOP, u.Bytes = u.Fuel-b.Fuel, u.Work-b.Work, u.FLOP-b.FLOP, u.Bytes-b.Bytes
	return u
}

// startReporting reports usage to the RunControl every second until the returned function is called. It also reports
// as soon as the run is stopped, in case the worker is killed before it sends a result.
func (r *run) startReporting() (stop func()) {
	if r.control == nil {
		return func() {}
	}
	var mu sync.Mutex
	var done bool
	var timer *time.Timer
	now := func() {
		mu.Lock()
		defer mu.Unlock()
		if !done {
			r.control.Report(r.sinceResume(r.usage()))
			timer.Reset(time.Second)
		}
	}
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(time.Second, now)
	stopped := context.AfterFunc(r.life.ctx, now)
	return func() {
		stopped()
		mu.Lock()
		defer mu.Unlock()
		done = true
		timer.Stop()
	}
}

func (r *run) sortedMetrics() []sandbox.Metric {
	var ms []sandbox.Metric
	for _, name := range slices.Sorted(maps.Keys(r.events.metrics)) {
		ms = append(ms, sandbox.Metric{Name: name, Value: r.events.metrics[name]})
	}
	return ms
}
