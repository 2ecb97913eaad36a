package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"lukechampine.com/blake3"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/duty"
	"idlemesh/mesh/internal/taskspec"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// A Runner recomputes tasks in a pool's workers. Pool, Blobs and Params are required.
type Runner struct {
	Pool   *sandbox.Pool
	Blobs  *blob.Store
	Params record.Params
	// Meter has workers whose device computes nothing. See Runner.CheckBill.
	Meter *sandbox.Pool
	// Bundled returns a module that comes with this release, by name. See Runner.CheckParts.
	Bundled func(ctx context.Context, name string) ([]byte, error)
	// Duties, if it is not nil, lists the recomputations while they run.
	Duties *duty.List
}

// A Run is one recomputation. Its blobs must be in the Runner's store.
type Run struct {
	Job   record.Signed[record.Job]
	Shard uint32
	wire.Recomputation
	Probe trace.Probe
	// Worker names the worker, which the run shares with others of that name.
	Worker  string
	Devices record.DeviceSet // zero means the first device, which then also serves as each of a task's several
	VRAM    uint64           // zero means all of the device's memory
	// Opening, if it is not nil, receives the blob that holds the opening of Probe.Open.
	Opening *record.Blob
	Limit   time.Duration // zero means Timeout
	// DeviceMemory is sandbox.Recompute.DeviceMemory.
	DeviceMemory uint64
	// Message returns a request of the task. It is required for a job with record.FeatureDigests.
	Message func(context.Context, trace.Digest) ([]byte, error)

	onlyMeter bool      // see sandbox.Recompute
	control   uint32    // the number of a control run, from 1
	snapshot  io.Writer // receives a snapshot of the state at the trace's cut, unless it is nil
}

// endAt makes the run end at the commitment of a step.
func (r *Run) endAt(step uint64) {
	r.Trace.Cut, r.Trace.Steps, r.ToCommitment = true, step, true
}

// Timeout returns how long a recomputation of a job's task may take: a day, or twice the task's own limit.
func Timeout(j record.Job) time.Duration {
	wall := record.Millis(min(j.Limits.Wall, uint64(record.DeliveryPeriod)))
	return max(24*time.Hour, 2*wall.Duration())
}

// Recompute runs a task again. An error means that this node could not do so, and says nothing about the claim.
func (r *Runner) Recompute(ctx context.Context, run Run) (wire.Recomputed, error) {
	if run.Replay != nil {
		return r.replay(ctx, run)
	}
	got, excess, err := r.measure(ctx, run)
	got.Trace.Outliers = 0
	if excess > 1 {
		got.Trace.Outliers = 1
	}
	return got, err
}

// maxControls is the most control runs of a task. One may by chance move a single value less than an honest device has.
const maxControls = 3

// measure recomputes a task, and returns the trace.Comparison.Excess of a tolerant one. Only a task that differs by
// more than a few roundings costs control runs.
func (r *Runner) measure(ctx context.Context, run Run) (_ wire.Recomputed, excess float64, _ error) {
	got, compared, err := r.execute(ctx, run)
	excess = compared.Excess(nil)
	if err != nil || run.Probe.Last() > 0 {
		return got, excess, err
	}
	for run.control = 1; run.control <= maxControls && excess > 1; run.control++ {
		again, control, err := r.execute(ctx, run)
		if err != nil {
			return got, excess, err
		}
		if again.Trace.Steps != got.Trace.Steps {
			return got, excess, fmt.Errorf("recompute: the control run has %d steps, want %d",
				again.Trace.Steps, got.Trace.Steps)
		}
		excess = min(excess, compared.Excess(control))
	}
	return got, excess, nil
}

// execute recomputes a task in a sandbox on this node, and returns what the run has produced. The run is listed among
// the node's duties while it lasts.
func (r *Runner) execute(ctx context.Context, run Run) (got wire.Recomputed, _ trace.Comparison, _ error) {
	end := r.Duties.Begin(wire.Duty{Kind: wire.DutyCheck, Job: run.Job.Ref(), Shard: run.Shard})
	defer end()
	h := newHost(r.Blobs, run.Trace.Inline)
	defer h.Files.Close()
	s, err := r.spec(h, run)
	if err != nil {
		return got, nil, err
	}
	if run.Message != nil {
		h.message = func(d trace.Digest) ([]byte, error) { return run.Message(ctx, d) }
	}
	if run.snapshot != nil && run.control == 0 {
		const never = 1 << 62
		s.Trace.Recompute.Save, s.Every, s.MaxSnapshot, h.snapshot = true, never, never, run.snapshot
	}
	if run.Opening != nil {
		var wait func() error
		h.opening, wait = storeEncrypted(ctx, r.Blobs, run.Opening)
		defer func() { _ = wait() }() // A finding can do without its opening.
	}
	pool := r.Pool
	if run.onlyMeter {
		pool = r.Meter
	}
	res, err := pool.ExecuteOn(ctx, run.Worker, cmp.Or(run.Devices, record.FirstDevice), s, h)
	switch {
	case err != nil || ctx.Err() != nil:
		return got, nil, cmp.Or(err, context.Cause(ctx))
	case res.End == sandbox.BadModule && run.FromCommitment:
		return wire.Recomputed{End: record.BadModule}, nil, nil
	case res.Trace == nil || res.End == sandbox.TimedOut || res.End == sandbox.NodeLost && run.Message != nil:
		return got, nil, fmt.Errorf("recompute: %v: %s", res.End, res.Error)
	}
	got = wire.Recomputed{
		Trace: *res.Trace, End: record.End(res.End), Exit: res.Exit, Ran: res.Ran,
		Work: record.Work(res.Usage.Work) + r.Params.GuestWork(res.Usage.Fuel),
	}
	if got.Idle = res.Usage.Idle; got.Idle >= s.Limits.Wall { // The run stops counting at its own time limit.
		got.Idle = math.MaxUint64
	}
	metrics := make([]record.Metric, len(res.Metrics))
	for i, m := range res.Metrics {
		metrics[i] = record.Metric(m)
	}
	got.Outputs = hashOutputs(h.outputs, metrics)
	if res.Answer != nil {
		got.Answer = *res.Answer
	}
	return got, res.Comparison, nil
}

func (r *Runner) spec(h *host, run Run) (sandbox.Spec, error) {
	s, err := h.Spec(taskspec.Task{Job: run.Job, Body: run.Body, Shard: run.Shard, Time: run.Time}, r.Params)
	again := &sandbox.Recompute{
		Events: h.events(run.Trace), Cut: run.Trace.Cut, Steps: run.Trace.Steps,
		Probe: run.Probe, Export: run.Opening != nil,
		FromCommitment: run.FromCommitment, EndAtCommitment: run.ToCommitment,
		Control: run.control > 0, ControlSeed: run.control,
		ExactDevice: run.Job.Value.IsExact(), OnlyMeter: run.onlyMeter, DeviceMemory: run.DeviceMemory,
		// A snapshot does not say whether an inexact kernel came before it.
		Exact: run.Job.Value.Check == record.CheckAll && run.Resume.Size == 0,
	}
	if run.Resume.Size > 0 {
		s.Resume = h.RegisterForeign(run.Resume)
	}
	for _, m := range run.Requests {
		h.RegisterMessage(m)
	}
	if n := run.Job.Value.Needs.DeviceCount(); n > 1 {
		s.Devices = uint8(n)
	}
	s.Trace = taskspec.Tracing(run.Job.Value, run.Body)
	s.Trace.Recompute = again
	s.Limits.VRAM = run.VRAM
	s.Limits.Wall = uint64(cmp.Or(run.Limit, Timeout(run.Job.Value)).Milliseconds())
	s.Limits.Fuel = min(cmp.Or(s.Limits.Fuel, run.Fuel), run.Fuel)
	return s, err
}

// ErrOpening is returned for an opening that is not a valid kernel call.
var ErrOpening = errors.New("invalid opening")

// RunOpening runs the single kernel call in a stored opening, and returns its hashes.
func (r *Runner) RunOpening(ctx context.Context, opening record.Blob) (trace.Answer, error) {
	h := newHost(r.Blobs, nil)
	defer h.Files.Close()
	const worker = "appeal"
	res, err := r.Pool.Execute(ctx, worker, sandbox.Spec{Opening: h.RegisterForeign(opening)}, h)
	switch err = errors.Join(err, r.Pool.Erase(worker)); {
	case err != nil:
		return trace.Answer{}, err
	case res.End == sandbox.BadModule:
		return trace.Answer{}, fmt.Errorf("%w: %s", ErrOpening, res.Error)
	case res.End != sandbox.Exited || res.Answer == nil:
		return trace.Answer{}, fmt.Errorf("run the opening: %v: %s", res.End, res.Error)
	}
	return *res.Answer, nil
}

// HashOutputs returns the hash of a manifest's stored outputs, in the form of wire.Recomputed.Outputs.
func (r *Runner) HashOutputs(m record.Manifest) (record.Ref, error) {
	files := taskspec.NewFiles(r.Blobs)
	defer files.Close()
	all := []record.Output{{Name: "stdout", Blob: m.Stdout}, {Name: "stderr", Blob: m.Stderr}, {Name: "log", Blob: m.Log}}
	all = slices.DeleteFunc(all, func(o record.Output) bool { return o.Blob.Size == 0 })
	for _, o := range m.Outputs {
		all = append(all, record.Output{Name: "out/" + o.Name, Blob: o.Blob})
	}
	sums := map[string]*blake3.Hasher{}
	buf := make([]byte, 1<<20) // Hashing is several times slower in small pieces.
	for _, o := range all {
		at, err := files.Read(o.Blob)
		sums[o.Name] = blake3.New(32, nil)
		if err == nil {
			_, err = io.CopyBuffer(sums[o.Name], io.NewSectionReader(at, 0, int64(o.Blob.Size)), buf)
		}
		if err != nil && !errors.Is(err, taskspec.ErrBody) { // An output with an invalid key simply differs.
			return record.Ref{}, fmt.Errorf("output %s: %w", o.Name, err)
		}
	}
	return hashOutputs(sums, m.Metrics), nil
}

func hashOutputs(sums map[string]*blake3.Hasher, metrics []record.Metric) record.Ref {
	h := blake3.New(32, nil)
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		fmt.Fprintf(h, "output %q %x\n", name, sums[name].Sum(nil))
	}
	for _, m := range metrics {
		fmt.Fprintf(h, "metric %q %x\n", m.Name, m.Value)
	}
	return record.Ref(h.Sum(nil))
}
