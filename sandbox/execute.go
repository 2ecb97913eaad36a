package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/sandbox/frame"
	"idlemesh/sandbox/trace"
)

// A runSession is the agent's state for one run.
type runSession struct {
	mailbox
	id            uint32
	w             *worker
	h             Host
	limits        Limits
	out           outputs
	spill         spillFile
	began         time.Time
	grace         time.Duration
	sent          chan struct{} // closed once the Start frame has been sent
	hold          frame.Hold    // what the worker was told last
	pendingCredit int           // flow-control credit not yet sent to the worker
	buffer        []byte        // holds the bytes of the current read or write, because fresh pages cost more than copying
	replay        bool
	lastSaveBy    time.Time // kill time of a run that saves its last step; zero for other runs, and once it applies
	timeLimit     time.Time // of a run that saves its last step; zero for other runs, and once it has done so
	skipsWaits    bool      // The run counts the waits of an earlier run without taking that time.

	mu    sync.Mutex
	kill  *time.Timer // kills the worker if the run does not end in time
	end   End         // why the agent stopped the run; zero if it has not
	fault error       // Host error that aborted the run
}

// Execute runs s in the tenant's worker, serving its I/O from h, until the run ends. Cancelling ctx cancels the run.
// A run ended by the guest, a limit or ctx yields a Result. An error means that the node failed and the run's outcome
// is unknown.
//
// A guest is stopped at its next host call or at the end of its current fuel slice, within a few milliseconds. If the
// guest is still running Config.Grace after the wall-time limit or the cancellation, its worker is killed, and the
// tenant's other runs fail with ErrWorkerLost.
func (p *Pool) Execute(ctx context.Context, tenant string, s Spec, h Host) (Result, error) {
	return p.ExecuteOn(ctx, tenant, record.FirstDevice, s, h)
}

// ExecuteOn is like Execute on the given devices instead of the first. If one of them fails, the error wraps a
// *DeviceError. If one of their fast kernels may be the cause, it also wraps a *KernelError.
func (p *Pool) ExecuteOn(ctx context.Context, tenant string, on record.DeviceSet, s Spec, h Host) (Result, error) {
	if on == 0 || on>>len(p.devices) != 0 {
		return Result{}, fmt.Errorf("run: invalid devices %q in a pool of %d", on, len(p.devices))
	}
	if on.Len() > 1 {
		s.Devices = uint8(on.Len())
	}
	if !p.slots.acquire(ctx, tenant) {
		return Result{End: Cancelled, Error: "cancelled before it started"}, nil
	}
	defer p.slots.release(tenant)
	s.Limits = withDefaults(s.Limits)
	body, err := frame.Encode(s)
	if err != nil {
		return Result{}, fmt.Errorf("run: %w", err)
	}
	if len(body) > frame.Max {
		return Result{
			End: BadModule, Error: fmt.Sprintf("inputs, args and env take %d bytes, at most %d fit",
				len(body), frame.Max),
		}, nil
	}
	tw, err := p.acquire(ctx, workerKey{tenant, on})
	if err != nil {
		if ctx.Err() != nil {
			return Result{End: Cancelled, Error: "cancelled before it started"}, nil
		}
		return Result{}, fmt.Errorf("run: %w", err)
	}
	defer p.release(tw)
	if r, ended, err := p.ensureCompiled(ctx, tenant, tw, s, h); ended {
		return p.countResult(r, err)
	}
	p.activity.begin()
	defer p.activity.end()
	leave, err := p.reserveVRAM(ctx, tw, s.Limits.VRAM)
	if err != nil {
		if ctx.Err() != nil {
			return Result{End: Cancelled, Error: "cancelled before it started"}, nil
		}
		return Result{}, fmt.Errorf("run: %w", err)
	}
	defer leave()
	res, err := p.serve(ctx, tw.w, frame.TypeStart, s, h, body)
	if err == nil && res.End != Cancelled && tw.w.hello.Driver && tw.w.isGone() {
		err = p.blame(ctx, on)
	} else if errors.Is(err, ErrWorkerLost) {
		err = tw.w.blameKernel(ctx, err)
	}
	return p.countResult(res, err)
}

// countResult updates the metrics for a finished run and returns its arguments unchanged.
func (p *Pool) countResult(r Result, err error) (Result, error) {
	if err != nil {
		p.counts.runs.WithLabelValues(NodeLost.String()).Inc()
		return Result{}, fmt.Errorf("run: %w", err)
	}
	p.counts.runs.WithLabelValues(r.End.String()).Inc()
	return r, nil
}

// serve begins a run with a frame of the given type, whose body encodes s, and serves the run until it ends.
func (p *Pool) serve(ctx context.Context, w *worker, first frame.Type, s Spec, h Host, body []byte) (Result, error) {
	r := &runSession{wake: make(chan struct{}, 1), w: w, h: h, limits: s.Limits,
		sent:   make(chan struct{}),
		replay: s.Replay.Size > 0,
		out:    outputs{h: h, left: s.Limits.Output, transcript: s.transcriptLimit(), snapshots: s.Every > 0},
		began:  time.Now(), grace: p.cfg.Grace}
	r.out.events, r.out.opening = s.traceLimits()
	r.out.maxSnapshot, r.out.isDurable = s.SnapshotLimit(), s.Durable
	r.out.logIsOutput = s.WholeLogs
	r.skipsWaits = r.replay || s.Trace != nil && s.Trace.Recompute != nil
	if s.SaveLast { // The last step may take twice as long as all before it.
		r.timeLimit = r.began.Add(s.Timeout())
		r.lastSaveBy = r.timeLimit.Add(p.cfg.Grace + MaxStepWait + max(MaxStepWait, 2*s.Timeout()))
	}
	r.spill = p.cfg.newSpillFile(s.Limits)
	defer func() {
		if err := r.spill.close(); err != nil {
			p.cfg.Log.Warn("cannot remove the spilled files of a run", "err", err)
		}
	}()
	w.add(r)
	defer r.out.abandon()
	r.killAfter(TimedOut, s.Timeout()+p.cfg.Grace)
	defer r.disarm()
	cancelled := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(cancelled)
		r.cancel(Cancelled, nil)
	})
	defer func() {
		if !stop() {
			<-cancelled
		}
	}()
	err := w.conn.SendBody(first, r.id, body)
	close(r.sent)
	if err != nil {
		w.end(err)
	}
	return r.loop()
}

// loop serves the run until the worker sends Done or exits.
func (r *runSession) loop() (Result, error) {
	leave, requests := r.hostChannels()
	var stopping <-chan struct{}
	if h, ok := r.h.(Stoppable); ok && !r.w.compiles {
		stopping = h.Stopping()
	}
	for {
		select {
		case <-r.wake:
		case <-stopping:
			stopping = nil
			_ = r.send(frame.TypeStop, nil)
		case q := <-requests:
			_ = r.send(frame.TypeRequest, frame.Request{ID: r.expect(q), Bytes: q.Body, Signature: q.Signature})
			continue
		case left := <-leave:
			_ = r.send(frame.TypeLeave, frame.Leave{Left: uint64(max(left, 0).Milliseconds())})
		case <-r.w.gone:
			if res, done, err := r.handleAll(); done {
				return res, err
			}
			return r.workerExited()
		}
		if res, done, err := r.handleAll(); done {
			return res, err
		}
	}
}

// hostChannels returns the channels on which the Host sends preemption notices and service requests. Both are nil for
// a compile-only worker.
func (r *runSession) hostChannels() (leave <-chan time.Duration, requests <-chan Request) {
	if r.w.compiles {
		return nil, nil
	}
	if h, ok := r.h.(Preemptible); ok {
		leave = h.Leave()
	}
	if h, ok := r.h.(Server); ok {
		requests = h.Requests()
	}
	return leave, requests
}

func (r *runSession) handleAll() (res Result, done bool, err error) {
	if r.savable.Swap(false) {
		r.extendForLastSave()
		if h, ok := r.h.(SnapshotListener); ok {
			h.Savable()
		}
	}
	for _, f := range r.take() {
		if f.Type.IsLast() {
			res, err = r.finish(f)
			return res, true, err
		}
		err := r.handle(f)
		switch {
		case errors.Is(err, errProtocol) || errors.Is(err, frame.ErrFrame):
			r.w.end(err)
		case err != nil:
			r.cancel(NodeLost, err)
		}
	}
	return Result{}, false, r.reportUsage()
}

// reportUsage passes the latest usage to the Host, if the Host implements UsageListener. It then pauses or resumes
// the guest, depending on the Host's answer.
func (r *runSession) reportUsage() error {
	h, has := r.h.(UsageListener)
	u, fresh := r.takeUsage()
	if !has || !fresh {
		return nil
	}
	r.clampUsage(&u)
	hold := frame.Hold{Still: !h.Used(u)}
	if pacer, ok := h.(SnapshotPacer); ok {
		hold.Uploading = pacer.Uploading()
	}
	if keeper, ok := h.(SnapshotKeeper); ok {
		hold.Unsaved = keeper.LacksSnapshot()
	}
	if hold == r.hold {
		return nil
	}
	r.hold = hold
	return r.send(frame.TypeHold, hold)
}

// handle processes one frame. After a Host error, frames are still consumed but no longer passed to the Host.
func (r *runSession) handle(f frame.Frame) error {
	r.mu.Lock()
	aborted := r.fault != nil
	r.mu.Unlock()
	var err error
	switch f.Type {
	case frame.TypeRead:
		return r.read(f, aborted)
	case frame.TypeWrite:
		var w frame.Write
		if w, err = r.w.conn.DecodeWrite(f, r.buffer[:0]); err == nil && !aborted {
			r.buffer, err = w.Bytes, r.out.write(w)
		}
		if err == nil && strings.HasPrefix(w.Name, "out/") {
			r.extendForDelivery()
		}
		if err == nil && w.Name == Snapshot {
			r.extendForSnapshot(w.End)
		}
	case frame.TypeSpill:
		var page frame.Spill
		if err = f.Into(&page); err == nil && !aborted {
			err = r.spill.write(page)
		}
	case frame.TypeEvent:
		var e Event
		if err = f.Into(&e); err == nil && !aborted {
			err = r.out.event(e)
		}
	}
	if err != nil {
		return err
	}
	// Release the frame's bytes from the flow-control window before granting credit. Otherwise the worker's next
	// frame could appear to exceed the window.
	r.handled(f)

	// Send flow-control credit only once a quarter of the window has accumulated, to save frames. The worker does not
	// stall meanwhile, because the rest of the window is still available.
	if r.pendingCredit += cost(f); r.pendingCredit < frame.Window/4 {
		return nil
	}
	credit := frame.Credit{N: uint32(r.pendingCredit)}
	r.pendingCredit = 0
	return r.send(frame.TypeCredit, credit)
}

// send sends a frame to the worker. A write error kills the worker, and Pool.watch then reports the exit.
func (r *runSession) send(t frame.Type, body any) error {
	if err := r.w.conn.Send(t, r.id, body); err != nil {
		r.w.end(err)
	}
	return nil
}

func (r *runSession) read(f frame.Frame, aborted bool) error {
	var q frame.Read
	if err := f.Into(&q); err != nil {
		return err
	}
	if q.Offset < 0 || q.N > frame.Chunk {
		return fmt.Errorf("%w: invalid read of %d bytes at offset %d", errProtocol, q.N, q.Offset)
	}
	d := frame.Data{ID: q.ID, Err: "the run was aborted"}
	var err error
	if !aborted {
		d.Err = ""
		if d.Bytes, err = r.readBlob(q); err != nil {
			d.Err = clip(strings.ToValidUTF8(err.Error(), "?"), 1024)
		}
	}
	r.handled(f)
	return errors.Join(err, r.send(frame.TypeData, d))
}

// readBlob returns bytes that are valid until the next call.
func (r *runSession) readBlob(q frame.Read) ([]byte, error) {
	r.buffer = slices.Grow(r.buffer[:0], int(q.N))
	buf := r.buffer[:q.N]
	if q.Spilled {
		return r.spill.read(q, buf)
	}
	b, err := r.h.Open(q.Blob)
	if err != nil {
		return nil, err
	}
	n, err := b.ReadAt(buf, q.Offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return buf[:n], nil
}

// finish decodes and validates the run's result. Wall time comes from the agent's clock, not from the worker.
func (r *runSession) finish(f frame.Frame) (Result, error) {
	var res Result
	err := f.Into(&res)
	if err == nil {
		err = checkResult(res, r.replay, r.out.logIsOutput)
	}
	if err == nil {
		err = r.out.complete(res.End)
	}
	r.mu.Lock()
	end, fault := r.end, r.fault
	r.mu.Unlock()
	switch {
	case fault != nil:
		return Result{}, fault
	case err != nil:
		if errors.Is(err, errProtocol) || errors.Is(err, frame.ErrFrame) {
			r.w.end(err)
		}
		return Result{}, err
	case res.End == NodeLost:
		return Result{}, fmt.Errorf("worker: %s", res.Error)
	// The run was cancelled and also timed out, but the cancellation came first.
	case end == Cancelled && res.End == TimedOut:
		res.End = Cancelled
	}
	r.clampUsage(&res.Usage)
	return res, nil
}

func checkResult(r Result, replay, wholeLogs bool) error {
	metrics := 64
	if wholeLogs {
		metrics = MaxMetrics
	}
	if r.End < Exited || r.End > Diverged || r.End == Diverged && !replay || len(r.Metrics) > metrics {
		return fmt.Errorf("%w: invalid result with end code %d and %d metrics", errProtocol, r.End, len(r.Metrics))
	}
	if r.Profile != nil && !r.Profile.WithinLimits() {
		return fmt.Errorf("%w: the profile exceeds its limits", errProtocol)
	}
	if r.Answer != nil && len(r.Answer.Digests) > trace.MaxProbes {
		return fmt.Errorf("%w: %d answers to a probe", errProtocol, len(r.Answer.Digests))
	}
	for _, m := range r.Metrics {
		if len(m.Name) > MaxMetricName || math.IsNaN(m.Value) || math.IsInf(m.Value, 0) {
			return fmt.Errorf("%w: invalid metric", errProtocol)
		}
	}
	return nil
}

// clampUsage limits the usage that the worker reports to values that are plausible given the agent's own
// measurements. For example, a single-threaded guest cannot use more CPU time than wall time.
func (r *runSession) clampUsage(u *Usage) {
	took := time.Since(r.began)
	u.Wall = uint64(took.Milliseconds()) + 1
	u.CPU = min(u.CPU, uint64(took))
	if !r.skipsWaits {
		u.Idle = min(u.Idle, u.Wall)
	}
	u.Memory = min(u.Memory, r.limits.Memory)
}

// workerExited returns the outcome of a run whose worker exited before the run finished.
func (r *runSession) workerExited() (Result, error) {
	r.mailbox.mu.Lock()
	res := Result{Usage: r.usage}
	r.mailbox.mu.Unlock()
	if e := r.out.traced; e.Trace != nil { // The work after the trace cannot be checked.
		res.Trace, res.Usage = e.Trace, *e.Used
	}
	r.clampUsage(&res.Usage)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.w.mu.Lock()
	why := r.w.why
	r.w.mu.Unlock()
	switch {
	case r.fault != nil:
		return Result{}, r.fault
	case errors.As(why, new(*DeviceError)):
		return Result{}, fmt.Errorf("%w: %w", ErrWorkerLost, why)
	case r.end == TimedOut:
		res.End, res.Error = TimedOut, fmt.Sprintf("the time limit of %d ms was reached", r.limits.Wall)
		return res, nil
	case r.end == Cancelled:
		res.End, res.Error = Cancelled, "cancelled"
		return res, nil
	case r.w.onlyRun(r) && r.w.proc.Tail != nil && outOfMemory(r.w.proc.Tail()):
		res.End, res.Error = OverLimit, "the worker process ran out of memory"
		return res, nil
	}
	return Result{}, fmt.Errorf("%w: %w%s", ErrWorkerLost, why, stderrSummary(r.w.proc))
}

// outOfMemory reports whether a worker's stderr shows that the Go runtime ran out of memory. Guests cannot write to
// that stream. Near the memory limit, the runtime fails in one of three ways:
//   - It reports a failed allocation.
//   - It cannot allocate a thread stack.
//   - It uses a nil mapping, and faults at address zero while no goroutine is running.
func outOfMemory(stderr string) bool {
	for _, sign := range []string{
		"out of memory", "cannot allocate memory", "pthread_create failed: Resource temporarily unavailable",
	} {
		if strings.Contains(stderr, sign) {
			return true
		}
	}
	_, fault, segv := strings.Cut(stderr, "SIGSEGV: segmentation violation\n")
	head, frames, idle := strings.Cut(fault, "[idle]:\n")
	return segv && idle && strings.Contains(head, "addr=0x0\n") && strings.Contains(head, "goroutine 0 ") &&
		strings.HasPrefix(frames, "runtime.")
}

// cancel asks the worker to stop the run, and kills the worker if the run has not ended after the grace period.
func (r *runSession) cancel(end End, fault error) {
	r.mu.Lock()
	first := r.end == 0 && r.fault == nil
	if r.fault == nil && fault != nil {
		r.fault = fault
	}
	r.mu.Unlock()
	if first {
		r.killAfter(end, r.grace)
		<-r.sent
		_ = r.send(frame.TypeCancel, nil) // a failed send kills the worker
	}
}
