package engine

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/sys"

	"idlemesh/sandbox"
	"idlemesh/sandbox/wasmbin"
)

// A meter tracks a run's fuel, which is its budget of Wasm instructions. The guest receives fuel in small portions
// (slices), so that between slices the run can be stopped and other goroutines can be scheduled. The slice size
// affects neither the fuel used nor the point where the fuel runs out. Only the run's goroutine may use a meter,
// although any goroutine may read meter.seen.
type meter struct {
	left  api.MutableGlobal // the guest's fuel global; nil before instantiation
	given int64
	limit int64
	slice int64
	begun time.Time // start time of the current slice
	seen  atomic.Uint64
}

// Fuel is granted to the guest in slices. The first slice has a fixed size, and later ones are resized within these
// bounds so that each lasts about sliceTime.
const (
	firstSlice = 1_000_000
	minSlice   = 10_000
	maxSlice   = 16_000_000
	sliceTime  = 1500 * time.Microsecond
)

func (m *meter) init(limit uint64) {
	m.limit = math.MaxInt64
	if limit > 0 && limit < math.MaxInt64 {
		m.limit = int64(limit)
	}
	m.slice = firstSlice
}

// start gives a guest its first slice.
func (m *meter) start(g api.Module) error {
	left, ok := g.ExportedGlobal(wasmbin.Fuel).(api.MutableGlobal)
	if !ok {
		return fmt.Errorf("the rewritten module exports no %s", wasmbin.Fuel)
	}
	m.left, m.begun = left, time.Now()
	m.given = min(m.slice, m.limit)
	left.Set(uint64(m.given))
	return nil
}

// resume sets the meter to the fuel that the task had already used before it was moved or restarted.
func (m *meter) resume(used uint64) {
	n := int64(min(used, math.MaxInt64/2))
	m.given = min(n+m.slice, m.limit)
	m.left.Set(uint64(m.given - n))
}

// used is the fuel used so far.
func (m *meter) used() uint64 {
	if m.left == nil {
		return 0
	}
	n := uint64(max(m.given-int64(m.left.Get()), 0))
	m.seen.Store(n)
	return n
}

// take charges the guest n fuel for work done by the host. The remaining fuel may become negative.
func (m *meter) take(n uint64) {
	if m.left != nil {
		m.left.Set(m.left.Get() - min(n, 1<<40))
	}
}

// empty reports whether the run has exceeded its fuel limit.
func (m *meter) empty() bool { return m.used() > uint64(m.limit) }

// refill gives the guest its next slice of fuel, plus any amount by which it overran the previous slice. It must not
// be called once the fuel limit is exceeded.
func (m *meter) refill() {
	took := max(time.Since(m.begun), sliceTime/4)
	m.slice = min(max(m.slice*int64(sliceTime)/int64(min(took, time.Second)), minSlice), maxSlice)
	left := int64(m.left.Get())
	more := min(max(-left, 0)+m.slice, m.limit-m.given)
	m.given += more
	m.left.Set(uint64(left + more))
	m.begun = time.Now()
}

// linkMeter instantiates the host module that provides the refuel function to instrumented guests.
func linkMeter(ctx context.Context, rt wazero.Runtime) error {
	_, err := rt.NewHostModuleBuilder(wasmbin.HostModule).NewFunctionBuilder().
		WithGoModuleFunction(api.GoModuleFunc(refuel), []api.ValueType{api.ValueTypeI32}, nil).
		Export(wasmbin.HostRefuel).Instantiate(ctx)
	return err
}

// refuel is called when the guest has used up its fuel slice or its call depth. It is the preemption point for guests
// that make no other host calls: it stops the run if necessary, and otherwise yields and grants the next slice.
func refuel(ctx context.Context, _ api.Module, stack []uint64) {
	r := runOf(ctx)
	if uint32(stack[0]) != 0 { // the upper 32 bits are undefined
		r.stop(sandbox.Trapped, fmt.Sprintf("call stack overflow: calls need more than %d words of stack",
			wasmbin.MaxDepth))
	}
	r.exitIfStopped()
	r.tracer.reportIfDue()
	runtime.Gosched()
	r.waitWhilePaused()
	r.fuel.refill()
}

// waitWhilePaused blocks while the run is paused.
func (r *run) waitWhilePaused() {
	if r.control != nil {
		r.pauseInStep()
	}
	r.exitIfStopped()
}

// charge deducts the fuel for a host call and stops the guest if the fuel has run out.
func (r *run) charge(n uint64) {
	r.fuel.take(n)
	r.exitIfStopped()
}

// exitIfStopped unwinds the guest if the run was stopped or is out of fuel.
func (r *run) exitIfStopped() {
	if r.shouldStop() {
		panic(sys.NewExitError(stoppedCode))
	}
}

// shouldStop reports whether the run must end now.
func (r *run) shouldStop() bool {
	if r.fuel.left != nil && r.fuel.empty() {
		r.stop(sandbox.OverLimit, fmt.Sprintf("the fuel limit of %d was reached", r.fuel.limit))
	}
	return r.life.stopping.Load()
}
