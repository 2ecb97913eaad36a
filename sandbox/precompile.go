package sandbox

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"idlemesh/sandbox/internal/sharedcode"
)

const (
	// Precompile starts after the pool has been idle for minIdle. Each interruption doubles that time, up to maxIdle,
	// so that a node with many short runs wastes little.
	minIdle = 500 * time.Millisecond
	maxIdle = 5 * time.Minute
	// laterIdle replaces minIdle after the first module. A user who has just started a node often builds a job on the
	// same machine, and should not have to compete with the compiler.
	laterIdle = 2 * time.Minute

	precompileTimeout = 10 * time.Minute // for each module
)

// Precompile compiles the modules of Config.Release that ask for it, in order, and returns when they are done or ctx is
// cancelled. It works only while the pool is idle and allowed returns true. A run, a benchmark or a test of a device
// kills the compiler, but a run that needs the same module waits for it. Only one call may be active.
func (p *Pool) Precompile(ctx context.Context, allowed func() bool) {
	if p.cfg.Release == nil || p.cfg.Dir == "" || sharedcode.Enabled() { // Tests start hundreds of nodes.
		return
	}
	p.activity.begin() // The idle time counts from now.
	p.activity.end()
	idle := minIdle
	for _, m := range p.cfg.Release.modules() {
		for m.Precompile && ctx.Err() == nil {
			var err error
			interrupted := p.activity.whileIdle(ctx, idle, allowed, func(ctx context.Context) {
				err = p.precompile(ctx, m.Path)
			})
			if err != nil && interrupted {
				idle = min(2*idle, maxIdle)
				continue
			}
			if err != nil {
				p.cfg.Log.Warn("cannot compile a bundled module", "module", m.Path, "err", err)
			}
			idle = laterIdle
			break
		}
	}
}

// IsPrecompiling reports whether Precompile is compiling a module now.
func (p *Pool) IsPrecompiling() bool { return p.precompiling.Load() }

// precompile compiles the Wasm file at path into the release's cache, at background priority.
func (p *Pool) precompile(ctx context.Context, path string) error {
	p.precompiling.Store(true)
	defer p.precompiling.Store(false)
	wasm, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	dir, err := p.workerDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	limits := withDefaults(Limits{Wall: uint64(precompileTimeout.Milliseconds())})
	end, err := p.copyReleaseCode(ctx, compilation{dir: dir, limits: limits, background: true}, wasm)
	if err == nil && end.End != Exited {
		return errors.New(end.Error)
	}
	return err
}

// An activity tracks a pool's foreground work, which preempts its background work. The zero value is usable.
type activity struct {
	mu      sync.Mutex
	active  int
	ended   time.Time          // of the latest work
	preempt context.CancelFunc // cancels the latest background work
}

// begin preempts the background work, and holds off more of it until end is called.
func (a *activity) begin() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.active++
	if a.preempt != nil {
		a.preempt()
	}
}

func (a *activity) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.active--
	a.ended = time.Now()
}

// whileIdle calls work once there has been no activity for the given time, and reports whether it was interrupted.
func (a *activity) whileIdle(
	ctx context.Context, idle time.Duration, allowed func() bool, work func(context.Context),
) (interrupted bool) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tick := func() bool {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(minIdle):
			return true
		}
	}
	for !allowed() || !a.admit(idle, cancel) {
		if !tick() {
			return true
		}
	}
	watcher.Go(func() {
		for tick() && allowed() {
		}
		cancel()
	})
	work(ctx)
	return ctx.Err() != nil
}

func (a *activity) admit(idle time.Duration, preempt context.CancelFunc) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.active > 0 || time.Since(a.ended) < idle {
		return false
	}
	a.preempt = preempt
	return true
}
