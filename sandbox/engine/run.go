package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/experimental"
	"github.com/tetratelabs/wazero/experimental/sysfs"
	"github.com/tetratelabs/wazero/sys"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
	"idlemesh/sandbox/wasmbin"
)

type runKey struct{}

// A run is what host functions act on; it travels in the context of one call. Its
// fields belong to the run's goroutine unless they say otherwise.
type run struct {
	eng      *Engine
	spec     sandbox.Spec
	host     sandbox.Host
	control  RunControl   // nil where nobody watches it
	bare     sandbox.Host // host without what writes down what is heard from it
	fuel     meter
	mem      memory
	recorder *recorder // nil unless the run is recorded or replayed

	sys    wasiState
	events eventState
	gpu    deviceState
	times  runTimes
	task   taskState
	life   lifecycle
}

// wasiState is what the guest sees of an operating system.
type wasiState struct {
	slept  int64 // nanoseconds
	random *rand.ChaCha8
	fs     *fileSystem
	out    *outputs
	moved  uint64 // bytes that a call of WASI has read, written or made
}

// eventState is what the guest has told of itself.
type eventState struct {
	log     logger
	prog    progress
	metrics map[string]float64
	metered time.Time // the last event of a metric
}

// deviceState is what the guest's calls of its device share.
type deviceState struct {
	cmds    []kernel.Command
	sent    []byte // the commands of this submit, in the guest's memory
	info    kernel.Info
	refusal string // the last refusal of mesh_gpu_v1
}

// runTimes is where the time of a run went.
type runTimes struct {
	began  time.Time
	thread threadClock
	cpu    atomic.Int64 // of the thread when the guest began, nanoseconds
	kernel atomic.Int64 // nanoseconds of that thread spent in the device
}

// taskState is what reaches beyond one run: snapshots, checkpoints and requests.
type taskState struct {
	save    *saver        // nil unless snapshots are taken
	before  sandbox.Usage // that stood in the snapshot which the run began with
	earlier sandbox.Usage // of other runs of a task that was started anew
	request []byte        // that did not fit where the guest wanted it; nil is none
	kept    []byte        // by the guest itself, before its node was lost
	keeping time.Time     // when it last kept something
}

// lifecycle is how a run is stopped, from any goroutine, and why it was.
type lifecycle struct {
	ctx      context.Context // ends when the run is to stop
	cancel   context.CancelFunc
	stopping atomic.Bool

	mu    sync.Mutex
	acc   Accelerator // nil until the guest calls it
	end   sandbox.End // why the run was stopped; zero while it was not
	why   string
	short string // the limit that the guest ran into last
}

// Rein is RunControl.
//
// Deprecated: use RunControl.
type Rein = RunControl

// A RunControl is how a run is watched and paused from outside.
type RunControl interface {
	// Report is told each second what the run has used so far, from another goroutine.
	Report(sandbox.Usage)
	// Wait returns once the guest may go on, or when ctx ends. The run's goroutine calls it
	// between two slices of fuel, and before kernels.
	Wait(ctx context.Context)
	// Next waits for the next request of a service; false when ctx ends before. Answer
	// answers the last one, once.
	Next(ctx context.Context) ([]byte, bool)
	Answer([]byte)
	// Leave returns when the run has to be gone from this node, zero while it may stay.
	Leave() time.Time
}

// Run runs s, served by h and held by control, which may be nil, until it ends or ctx does.
// What the guest, a limit or ctx ended is a Result; an End of NodeLost is the node's fault.
func (e *Engine) Run(ctx context.Context, s sandbox.Spec, h sandbox.Host, control RunControl) (res sandbox.Result) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	r := e.newRun(ctx, s, h)
	r.control = control
	defer r.life.cancel()
	defer func() {
		if p := recover(); p != nil {
			res = r.broken(p)
		}
	}()
	defer context.AfterFunc(ctx, func() { r.stop(sandbox.Cancelled, "cancelled") })()
	wall := time.AfterFunc(s.MayTake(), func() {
		r.stop(sandbox.TimedOut, fmt.Sprintf("the time limit of %d ms was reached", s.MayTake().Milliseconds()))
	})
	defer wall.Stop()
	defer r.reporting()()
	defer func() {
		if err := r.close(); err != nil {
			res.End, res.Error = sandbox.NodeLost, readable(err.Error())
		}
	}()
	res = r.do()
	res.Usage = r.own(res.Usage)
	res.LegacyWASI = r.sys.fs != nil && r.sys.fs.legacy != nil
	return res
}

func (e *Engine) newRun(ctx context.Context, s sandbox.Spec, h sandbox.Host) *run {
	r := &run{eng: e, spec: s, host: h, bare: h, events: eventState{metrics: map[string]float64{}},
		mem: memory{limit: s.Limits.Memory}, times: runTimes{began: time.Now(), thread: thisThread()}}
	r.fuel.init(s.Limits.Fuel)
	r.times.cpu.Store(int64(r.times.thread.now()))
	r.life.ctx, r.life.cancel = context.WithCancel(context.WithoutCancel(ctx))
	r.gpu.info = e.cfg.Info
	if s.Record || s.Replay.Size > 0 {
		r.recorder = &recorder{Host: h, r: r, left: map[string]*digest{}}
		r.host = r.recorder
	}
	r.sys.out = newOutputs(r)
	r.events.log.r, r.events.prog.r = r, r
	return r
}

// do prepares, runs and delivers.
func (r *run) do() sandbox.Result {
	m, err := r.prepare()
	if errors.As(err, new(badModule)) {
		return r.result(err)
	}
	if err != nil {
		r.lose(err)
		return r.result(err)
	}
	defer r.eng.mods.put(m)
	r.times.cpu.Store(int64(r.times.thread.now())) // compiling isn't the guest's own work: a cache would change the bill
	if !r.life.stopping.Load() {                   // it may never ask again
		err = r.call(m)
	}
	res := r.result(err)
	if res.End != sandbox.Cancelled && res.End < sandbox.NodeLost {
		r.finish()
	}
	if r.recorder != nil && res.End != sandbox.Cancelled && res.End != sandbox.TimedOut && res.End < sandbox.NodeLost {
		if err := r.recorder.finish(res); err != nil {
			r.lose(err)
		}
	}
	if end, why := r.lost(); end != 0 {
		return sandbox.Result{End: end, Error: why, Usage: res.Usage}
	}
	return res
}

func (r *run) prepare() (m *module, err error) {
	if len(r.spec.Seed) != 32 {
		return nil, badModule{fmt.Errorf("a seed of %d bytes, want 32", len(r.spec.Seed))}
	}
	if r.sys.random, err = newRandom(r.spec.Seed); err != nil {
		return nil, err
	}
	if r.sys.fs, err = newFileSystem(r); err != nil {
		return nil, err
	}
	if m, err = r.eng.mods.get(r.life.ctx, r.spec.Module, r.bare); err != nil {
		return nil, err
	}
	r.task.save = r.saver(m)
	if r.recorder == nil {
		return m, nil
	}
	if err := r.recorder.begin(m); err != nil {
		r.eng.mods.put(m)
		return nil, err
	}
	return m, nil
}

// call instantiates m and calls its start function, if it has one, and its _start.
func (r *run) call(m *module) error {
	ctx := experimental.WithMemoryAllocator(context.WithValue(r.life.ctx, runKey{}, r), &r.mem)
	cfg, err := r.config()
	if err != nil {
		return err
	}
	g, err := r.instantiate(ctx, m, cfg)
	if err != nil {
		return linkError(err)
	}
	defer g.Close(ctx)
	if err := r.fuel.start(g); err != nil {
		return err
	}
	defer r.fuel.used() // remembers it
	if m.steps && r.spec.Resume.Size > 0 {
		if err := r.restore(ctx, m, g); err != nil {
			return r.lose(fmt.Errorf("resume: %w", err))
		}
		return r.steps(ctx, m, g)
	}
	if r.spec.Resume.Size > 0 {
		if err := r.recall(); err != nil {
			return r.lose(fmt.Errorf("resume: %w", err))
		}
	}
	if f := g.ExportedFunction(wasmbin.Start); f != nil {
		if _, err := f.Call(ctx); err != nil {
			return err
		}
		if err := resetDepth(g); err != nil {
			return err
		}
	}
	if m.steps {
		if err := r.initialize(ctx, g); err != nil {
			return err
		}
		return r.steps(ctx, m, g)
	}
	_, err = g.ExportedFunction("_start").Call(ctx)
	return err
}

// resetDepth prepares a guest for another call: what the last one left is of no meaning.
func resetDepth(g api.Module) error {
	depth, ok := g.ExportedGlobal(wasmbin.Depth).(api.MutableGlobal)
	if !ok {
		return fmt.Errorf("the rewritten module exports no %s", wasmbin.Depth)
	}
	depth.Set(wasmbin.MaxDepth)
	return nil
}

// linkError tells an error of linking from one of the start function.
func linkError(err error) error {
	if errors.As(err, new(*sys.ExitError)) || strings.HasPrefix(err.Error(), "start ") {
		return err
	}
	return badModule{err}
}

func (r *run) instantiate(ctx context.Context, m *module, cfg wazero.ModuleConfig) (api.Module, error) {
	m.first.Lock()
	if m.ready {
		m.first.Unlock()
		return r.eng.rt.InstantiateModule(ctx, m.code, cfg)
	}
	defer m.first.Unlock()
	g, err := r.eng.rt.InstantiateModule(ctx, m.code, cfg)
	m.ready = err == nil
	return g, err
}

func (r *run) config() (wazero.ModuleConfig, error) {
	mount, ok := wazero.NewFSConfig().(sysfs.FSConfig)
	if !ok {
		return nil, errors.New("wazero mounts no file systems of ours")
	}
	cfg := wazero.NewModuleConfig().WithName("").WithStartFunctions().
		WithArgs(append([]string{"module"}, r.spec.Args...)...).
		WithStdout(r.sys.out.stdout).WithStderr(r.sys.out.stderr).
		WithFSConfig(mount.WithSysFSMount(r.sys.fs, "/")).
		WithWalltime(r.wall, sys.ClockResolution(tick)).
		WithNanotime(r.monotonic, sys.ClockResolution(tick)).
		WithNanosleep(r.sleep).WithRandSource(randomReader{r})
	env := maps.Clone(r.spec.Env)
	if _, ok := env["PWD"]; !ok { // Go's runtime takes its working directory from here
		cfg = cfg.WithEnv("PWD", "/")
	}
	for _, k := range slices.Sorted(maps.Keys(env)) {
		cfg = cfg.WithEnv(k, env[k])
	}
	return cfg, nil
}

// stop ends the run at its next host call or slice of fuel. The first reason counts.
func (r *run) stop(end sandbox.End, why string) {
	r.life.mu.Lock()
	if r.life.end == 0 {
		r.life.end, r.life.why = end, why
	}
	acc := r.life.acc
	r.life.mu.Unlock()
	r.life.stopping.Store(true)
	r.life.cancel()
	if acc != nil {
		_ = acc.Close() // the list that is running ends early; close hears of errors
	}
}

// lose ends the run by a fault of the node, or of the transcript that it replays.
func (r *run) lose(err error) error {
	end := sandbox.NodeLost
	if errors.Is(err, errDiverged) || errors.Is(err, transcript.ErrFormat) {
		end = sandbox.Diverged
	}
	r.stop(end, err.Error())
	return err
}

// lost returns how lose has ended the run, zero where it has not.
func (r *run) lost() (end sandbox.End, why string) {
	r.life.mu.Lock()
	defer r.life.mu.Unlock()
	if r.life.end < sandbox.NodeLost {
		return 0, ""
	}
	return r.life.end, r.life.why
}

// ranShort remembers which limit the guest ran into, in case it ends by that.
func (r *run) ranShort(what string) {
	r.life.mu.Lock()
	defer r.life.mu.Unlock()
	r.life.short = what
}

// result says how a run ended whose last call returned err.
func (r *run) result(err error) sandbox.Result {
	res := sandbox.Result{End: sandbox.Exited, Usage: r.usage(), Metrics: r.measured()}
	var exit *sys.ExitError
	var bad badModule
	r.life.mu.Lock()
	defer r.life.mu.Unlock()
	switch {
	case r.life.end != 0:
		res.End, res.Error = r.life.end, r.life.why
		return res
	case errors.As(err, &bad):
		res.End, res.Error = sandbox.BadModule, readable(bad.Error())
		return res
	case errors.As(err, &exit):
		res.Exit = exit.ExitCode()
	case err != nil:
		res.End, res.Error = sandbox.Trapped, readable(err.Error())
	}
	if r.mem.asked > 0 {
		r.life.short = r.mem.refusal()
	}
	if r.life.short != "" && (res.Exit != 0 || res.End == sandbox.Trapped) {
		res.End, res.Error = sandbox.OverLimit, strings.TrimSuffix(r.life.short+"\n"+res.Error, "\n")
	}
	return res
}

// broken turns a panic into a result: a refused first memory is the module's fault,
// anything else ours.
func (r *run) broken(p any) sandbox.Result {
	if e, ok := p.(initialError); ok {
		return sandbox.Result{End: sandbox.OverLimit, Error: e.Error(), Usage: r.usage()}
	}
	return sandbox.Result{End: sandbox.NodeLost, Error: readable(fmt.Sprintf("engine: %v", p)), Usage: r.usage()}
}

// usage may be called from any goroutine.
func (r *run) usage() sandbox.Usage {
	cpu := int64(r.times.thread.now()) - r.times.cpu.Load() - r.times.kernel.Load()
	u := sandbox.Usage{Wall: uint64(time.Since(r.times.began).Milliseconds()) + 1, CPU: uint64(max(cpu, 0)), Memory: r.mem.held(),
		Fuel: r.fuel.seen.Load()}
	r.life.mu.Lock()
	acc := r.life.acc
	r.life.mu.Unlock()
	if acc != nil {
		s := acc.Spent()
		u.Work, u.Kernel, u.FLOP, u.Bytes = s.Work, s.Busy, s.FLOP, s.Bytes
	}
	return u
}

// own leaves out what another run has used.
func (r *run) own(u sandbox.Usage) sandbox.Usage {
	b := r.task.before
	u.Fuel, u.Work, u.FLOP, u.Bytes = u.Fuel-b.Fuel, u.Work-b.Work, u.FLOP-b.FLOP, u.Bytes-b.Bytes
	return u
}

// reporting lets the control hear each second, and once when the run is stopped, which may
// be the last that is heard of it, until the function that it returns is called.
func (r *run) reporting() (stop func()) {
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
			r.control.Report(r.own(r.usage()))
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

func (r *run) measured() []sandbox.Metric {
	var ms []sandbox.Metric
	for _, name := range slices.Sorted(maps.Keys(r.events.metrics)) {
		ms = append(ms, sandbox.Metric{Name: name, Value: r.events.metrics[name]})
	}
	return ms
}

// close gives everything back. Its error means that the device may not have.
func (r *run) close() error {
	r.mem.region.free()
	if r.sys.fs != nil {
		r.sys.fs.close()
	}
	r.sys.out.abandon()
	if r.life.acc == nil {
		return nil
	}
	return r.life.acc.Close()
}

// maxText bounds what a result says of a guest, in bytes.
const maxText = 4 << 10

// readable returns s as valid UTF-8 of bounded length.
func readable(s string) string {
	if len(s) > maxText {
		s = s[:maxText]
	}
	return strings.ToValidUTF8(s, "\ufffd")
}

// finish delivers what the run left. Each part that fails has made the run lost.
func (r *run) finish() {
	r.events.prog.flush()
	if r.sys.out.close() == nil && r.sys.fs != nil {
		if err := r.sys.fs.deliver(r.host); err != nil {
			r.lose(err)
		}
	}
}
