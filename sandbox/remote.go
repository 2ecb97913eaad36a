package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/sandbox/frame"
)

// A worker is the agent's handle on a worker process.
type worker struct {
	proc  *Process
	conn  *frame.Conn
	hello frame.Hello
	gone  chan struct{} // closed when the process has ended

	// Pool.configure sets these fields when the worker starts.
	settings     settings
	generation   int    // see Device.generation
	off          string // see frame.Setup.Off
	yields       bool   // see frame.Setup.Background
	isolateUntil time.Time

	allocated atomic.Uint64 // bytes of device memory that it has last reported

	dir      string         // directory from which the worker reads compiled modules
	compiles bool           // the worker only compiles one module into dir
	linked   map[Input]bool // modules linked into dir; guarded by tenantWorker.compiling

	devices []*Device
	shares  []uint64      // memory limit last sent for each device, in bytes; guarded by Device.sharing
	sharing chan struct{} // semaphore held until a new memory limit is acknowledged
	shared  chan struct{} // signalled when the worker acknowledges a new memory limit

	mu   sync.Mutex
	runs map[uint32]*runSession
	last uint32 // last run ID assigned
	why  error  // why the worker was stopped; nil while it runs
	// The kernels field holds the fast kernel that each device runs alone, or "".
	kernels []string
}

// errProtocol is wrapped by errors about a worker's protocol violations. Such a worker is killed.
var errProtocol = errors.New("worker violated the protocol")

// start starts a worker for a tenant.
func (p *Pool) start(ctx context.Context, on record.DeviceSet) (*worker, error) {
	dir, err := p.workerDir()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrWorkerStart, err)
	}
	devices := p.devicesOf(on)
	w, err := p.startIn(ctx, devices, frame.Setup{Dir: dir, JITCache: devices[0].copyJITCache(dir)})
	if err != nil {
		os.RemoveAll(dir)
	}
	return w, err
}

// startIn starts a worker, waits for its Hello and starts the goroutine that reads its frames.
func (p *Pool) startIn(ctx context.Context, devices []*Device, s frame.Setup) (*worker, error) {
	w, err := p.launch(ctx, devices, s)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	closed := p.closed
	if !closed {
		p.alive[w] = true
		for i, m := range w.memories() {
			w.devices[i].memory, w.shares = m, append(w.shares, m.VRAM)
		}
		p.ended.Go(func() { p.watch(w) })
	}
	p.mu.Unlock()
	if closed {
		w.end(ErrClosed)
		_ = w.proc.Wait()
		return nil, ErrClosed
	}
	return w, nil
}

// launch starts a worker and waits for its Hello. A worker without devices uses the CPU.
func (p *Pool) launch(ctx context.Context, devices []*Device, s frame.Setup) (*worker, error) {
	limit := startTimeout
	if slices.ContainsFunc(devices, func(d *Device) bool { return strings.HasPrefix(d.name, "opencl:") }) {
		limit = compileTimeout
		defer logCompiling(p.cfg.Log, devices[0].name).stop()
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	proc, err := p.startProcess(ctx, devices)
	if err != nil {
		return nil, err
	}
	w := &worker{
		dir: s.Dir, compiles: s.Compiles, linked: map[Input]bool{}, proc: proc, conn: frame.NewConn(proc.Conn),
		gone: make(chan struct{}), shared: make(chan struct{}, 1), runs: map[uint32]*runSession{},
		devices: devices, sharing: make(chan struct{}, 1), kernels: make([]string, len(devices)),
	}
	p.counts.started.Inc()
	stop := context.AfterFunc(ctx, func() { w.end(ctx.Err()) })
	s.Device, s.VRAM, s.Memory = "cpu", p.cfg.VRAM, p.cfg.Memory
	s.Lockstep = p.cfg.Lockstep
	s.Private = p.cfg.privateDirs()
	p.configure(w, &s)
	for i, d := range devices {
		if i == 0 {
			s.Device = d.name
		} else {
			s.More += d.name + "\n"
		}
	}
	err = w.handshake(s)
	if err == nil && !stop() {
		err = ctx.Err()
	}
	if err != nil {
		stop()
		if errors.Is(err, io.EOF) { // the worker is exiting; give it time to print the reason
			late := time.AfterFunc(time.Second, func() { w.end(err) })
			_ = proc.Wait()
			late.Stop()
			w.end(err)
		} else {
			w.end(err)
			_ = proc.Wait()
		}
		close(w.gone)
		return nil, fmt.Errorf("%w: %w%s", ErrWorkerStart, err, stderrSummary(proc))
	}
	if len(devices) > 0 {
		devices[0].noteHardware(w.hello)
	}
	return w, nil
}

// stderrSummary returns the first line of a dead worker's stderr as a suffix for an error message.
func stderrSummary(proc *Process) string {
	if proc.Tail == nil || proc.Tail() == "" {
		return ""
	}
	first, _, _ := strings.Cut(strings.TrimSpace(proc.Tail()), "\n")
	return ": " + clip(first, 512)
}

func clip(s string, n int) string { return s[:min(n, len(s))] }

func (w *worker) handshake(s frame.Setup) error {
	if err := w.conn.Send(frame.TypeSetup, 0, s); err != nil {
		return err
	}
	f, err := w.conn.Receive()
	if err != nil {
		return err
	}
	if f.Type != frame.TypeHello || f.Run != 0 {
		return fmt.Errorf("%w: got frame type %d, want the initial hello frame", errProtocol, f.Type)
	}
	more := strings.Count(s.More, "\n")
	if err := f.Into(&w.hello); err != nil || len(w.hello.More) == more {
		return err
	}
	return fmt.Errorf("%w: it opened %d of %d devices", errProtocol, 1+len(w.hello.More), 1+more)
}

// memories describes the memory of each of the worker's devices.
func (w *worker) memories() []frame.Memory {
	first := frame.Memory{VRAM: w.hello.VRAM, Context: w.hello.Context, Exclusive: w.hello.Exclusive}
	return append([]frame.Memory{first}, w.hello.More...)[:len(w.devices)]
}

// fault returns the error that a Fault frame reports.
func (w *worker) fault(f frame.Frame) error {
	var x frame.Fault
	if err := f.Into(&x); err != nil {
		return err
	}
	if int(x.Device) >= len(w.devices) {
		return fmt.Errorf("%w: it reported a fault of unknown device %d", errProtocol, x.Device)
	}
	why := strings.ToValidUTF8(clip(x.Why, 512), "")
	d := w.devices[x.Device]
	err := &DeviceError{Device: d.index, Why: why, InCompiler: x.Compiler, lost: x.Lost, hung: x.Hung}
	switch {
	case !x.Compiler:
	case !kernelName.MatchString(x.Blame):
		d.noteCompilerFault(why)
	case d.blameOwnKernel(x.Blame):
		return &KernelError{Kernel: x.Blame, Err: err}
	}
	return err
}

// watch dispatches a worker's frames to its runs until the worker exits. It never blocks on a run.
func (p *Pool) watch(w *worker) {
	for {
		f, err := w.receive()
		switch {
		case err != nil:
		case f.Type == frame.TypeAllocated && f.Run == 0:
			err = p.noteAllocated(w, f)
		default:
			err = w.dispatch(f)
		}
		if err != nil {
			w.end(err)
			break
		}
	}
	_ = w.proc.Wait() // the exit status adds nothing to w.why
	if !w.compiles {
		_ = os.RemoveAll(w.dir) // on failure, the next pool removes the directory
	}
	w.mu.Lock()
	why := w.why
	w.mu.Unlock()
	if !errors.Is(why, ErrClosed) && !errors.Is(why, errIdle) {
		p.counts.lost.Inc()
		p.cfg.Log.Warn("worker ended", "why", why, "said", strings.TrimPrefix(stderrSummary(w.proc), ": "))
	}
	p.mu.Lock()
	delete(p.alive, w)
	p.mu.Unlock()
	close(w.gone)
}

func (w *worker) dispatch(f frame.Frame) error {
	if f.Type == frame.TypeFault {
		return w.fault(f)
	}
	if f.Type == frame.TypeShared && f.Run == 0 {
		select {
		case w.shared <- struct{}{}:
			return nil
		default:
			return fmt.Errorf("%w: it acknowledged a device memory limit that was never sent", errProtocol)
		}
	}
	w.mu.Lock()
	s := w.runs[f.Run]
	if f.Type.IsLast() {
		delete(w.runs, f.Run)
	}
	w.mu.Unlock()
	if s == nil {
		return fmt.Errorf("%w: frame of type %d for unknown run %d", errProtocol, f.Type, f.Run)
	}
	return s.accept(f)
}

// end kills the worker without waiting for it to exit. Only the first reason is kept.
func (w *worker) end(why error) {
	w.mu.Lock()
	if w.why == nil {
		w.why = why
	}
	w.mu.Unlock()
	_ = w.proc.Kill() // the process may have exited already
	_ = w.conn.Close()
}

func (w *worker) isGone() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.why != nil
}

// add registers a run and assigns its ID.
func (w *worker) add(s *runSession) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.last++
	s.id = w.last
	w.runs[s.id] = s
}

// onlyRun reports whether the worker has no run other than s.
func (w *worker) onlyRun(s *runSession) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.runs) == 0 || len(w.runs) == 1 && w.runs[s.id] == s
}

// A mailbox queues a worker's frames for one run. The run's goroutine takes frames from the queue and handles them.
// The flow-control window bounds the queue's size.
type mailbox struct {
	wake    chan struct{}
	savable atomic.Bool // a Savable frame has arrived and the Host has not been told yet

	mu      sync.Mutex
	queue   []frame.Frame
	pending map[uint32]Request // unanswered service requests by ID
	last    uint32             // last request ID assigned
	bytes   int
	reads   int
	usage   Usage // latest usage that the worker reported
	fresh   bool  // usage has changed since takeUsage was last called
}

// cost returns the number of bytes that f takes from its run's flow-control window.
func cost(f frame.Frame) int { return len(f.Body) + frame.Overhead }

// accept queues a frame. It returns an error if the frame violates the protocol.
func (m *mailbox) accept(f frame.Frame) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch f.Type {
	case frame.TypeWrite, frame.TypeSpill, frame.TypeEvent:
		if m.bytes += cost(f); m.bytes > frame.Window {
			return fmt.Errorf("%w: run %d exceeded its flow-control window", errProtocol, f.Run)
		}
	case frame.TypeRead:
		if m.reads++; m.reads > frame.Reads {
			return fmt.Errorf("%w: run %d has too many outstanding reads", errProtocol, f.Run)
		}
	case frame.TypeUsage:
		m.fresh = true
		defer m.notify()
		return f.Into(&m.usage)
	case frame.TypeSavable:
		m.savable.Store(true)
		m.notify()
		return nil
	case frame.TypeAnswer:
		return m.answeredLocked(f)
	case frame.TypeDone, frame.TypeLoaded:
	default:
		return fmt.Errorf("%w: unexpected frame type %d", errProtocol, f.Type)
	}
	m.queue = append(m.queue, f)
	m.notify()
	return nil
}

// notify wakes the goroutine that serves the run.
func (m *mailbox) notify() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// takeUsage returns the latest usage and whether it is new since the previous call.
func (m *mailbox) takeUsage() (u Usage, fresh bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fresh, m.fresh = m.fresh, false
	return m.usage, fresh
}

// expect registers a service request and returns its ID.
func (m *mailbox) expect(q Request) uint32 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pending == nil {
		m.pending = map[uint32]Request{}
	}
	m.last++
	m.pending[m.last] = q
	return m.last
}

// answeredLocked delivers the answer to a service request. It does not block because answer channels are buffered.
func (m *mailbox) answeredLocked(f frame.Frame) error {
	var a frame.Request
	if err := f.Into(&a); err != nil {
		return err
	}
	q, known := m.pending[a.ID]
	if !known {
		return fmt.Errorf("%w: run %d answered an unknown request", errProtocol, f.Run)
	}
	delete(m.pending, a.ID)
	if q.Answered != nil {
		q.Answered(a.Bytes)
	}
	q.Answer <- a.Bytes
	return nil
}

func (m *mailbox) take() []frame.Frame {
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.queue
	m.queue = nil
	return q
}

// handled releases the flow-control capacity that f was using.
func (m *mailbox) handled(f frame.Frame) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch f.Type {
	case frame.TypeWrite, frame.TypeSpill, frame.TypeEvent:
		m.bytes -= cost(f)
	case frame.TypeRead:
		m.reads--
	}
}
