// Onnx runs an ONNX model on NumPy .npy files.
//
// The job input "model.onnx" is the model, and each other input is named after an input of the model. The outputs go to
// /out/OUTPUT.npy. If inputs are directories, their files are samples that the job's shards divide among themselves. A
// model with state, such as a training step, runs on its samples in order, and its variables are saved at the end. If
// its outputs are metrics, they are printed as one line of JSON for each sample. Package job describes the files.
//
// With the input "model.onnx.requests", it instead runs the tensor service on the messages in that file.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path"
	"runtime"
	"slices"
	"strconv"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/gpu/model/onnx/message"
	"idlemesh/gpu/model/onnx/service"
	"idlemesh/sandbox/guest"
	"idlemesh/wasm-examples/internal/tensorhost"
)

// The weights are on the device, so the heap is tiny, and without ballast it would be collected every few samples.
var ballast []byte

// A stepper is a task that runs in steps.
type stepper interface {
	// The advance method does some work, and reports whether more remains.
	advance() (more bool, err error)
	// The finish method saves the outputs of the steps so far.
	finish() error
}

// current holds the state that persists between steps.
var current stepper

// main runs all steps when the program is built as a command.
func main() {
	for step() {
	}
}

// step is called by the node when the program is built as a library. The node can snapshot the program between calls.
//
//go:wasmexport step
func step() (more bool) {
	var err error
	if current == nil {
		current, err = start()
	}
	if err == nil {
		more, err = current.advance()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "onnx:", err)
		if errors.Is(err, onnx.ErrNotFinite) {
			fmt.Fprintln(os.Stderr, message.CodePrefix+message.NotFinite)
		}
		os.Exit(1)
	}
	runtime.KeepAlive(ballast)
	return more
}

// A task runs the model on the samples of one shard.
type task struct {
	job        *job.Job
	session    *onnx.Session
	samples    selection
	checking   *guest.PartialCheck // nil unless the task only checks an earlier one
	hasState   bool
	hasMetrics bool
	rank       *rank // nil unless the task trains in a pool

	done            int
	running         *onnx.Execution // nil between samples
	progress        string          // describes the latest metrics
	inputs, outputs group
	kept            *keptStates
	tensors         tensorLog
}

// start reads the flags and the inputs, and returns the task to run: the tensor service if there is a file of requests,
// and otherwise the model on this shard's samples.
func start() (stepper, error) {
	ballast = make([]byte, 8<<20)
	var flags job.Flags
	flags.Register(flag.CommandLine)
	flag.Parse()
	device := guest.Device{}
	checking := guest.Checking()
	var paths []string
	err := fs.WalkDir(os.DirFS("/in"), ".", func(path string, d fs.DirEntry, err error) error {
		if checking != nil && "/in/"+path == guest.ClaimedDir {
			return fs.SkipDir
		} else if err == nil && !d.IsDir() {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if slices.Contains(paths, service.RequestsFile) {
		return startRequests(flags)
	}
	j, err := job.Open(paths, tensorhost.Open)
	if err != nil {
		return nil, err
	}
	target := flags.Target(guest.GPUBackend(), guest.KernelVersion())
	if checking != nil { // The commands must be those that the task's device got.
		target.Backend = checking.Backend
	}
	shard, _ := strconv.Atoi(os.Getenv("MESH_SHARD_INDEX"))
	shards, _ := strconv.Atoi(os.Getenv("MESH_SHARD_COUNT"))
	var pool *guest.Pool
	if j.Division != nil {
		if pool, err = guest.JoinPool(); err != nil {
			return nil, err
		}
	}
	if pool != nil { // The division says which of the samples are this task's.
		shard, shards = 0, 1
	}
	t := &task{job: j, samples: shardOf(j.Count(), shard, max(shards, 1)), checking: checking, progress: "steps"}
	t.hasState = j.Model.HasState()
	t.hasMetrics = j.ReportsMetrics()
	if flags.Samples != "" {
		if t.samples, err = parseSelection(flags.Samples, j.Count()); err != nil {
			return nil, err
		}
	}
	if t.hasState && (shards > 1 || checking != nil) {
		return nil, errors.New("the samples of a model with state depend on each other, so they cannot be divided")
	}
	if pool != nil {
		t.rank = newRank(t, pool)
	}
	t.session, err = j.Model.NewSessionFor(target, device)
	t.kept = newKeptStates(t.session, j.Keep, flags)
	return t, err
}

// Each run evicts the module's code from the CPU's caches, so files are read and written in groups, which end at one of
// these limits. The model still runs on one sample at a time.
const groupSamples, groupBytes = 32, 2 << 20

// A group holds the inputs or the outputs of consecutive samples.
type group struct {
	samples []int // positions in the job
	tensors [][]onnx.Tensor
	bytes   int
}

func (g *group) add(sample int, tensors []onnx.Tensor) {
	g.samples, g.tensors = append(g.samples, sample), append(g.tensors, tensors)
	for _, t := range tensors {
		g.bytes += len(t.Data)
	}
}

func (g *group) isFull() bool { return len(g.samples) >= groupSamples || g.bytes >= groupBytes }

// flush saves the group's tensors as outputs, and empties it.
func (g *group) flush(j *job.Job, session *onnx.Session) error {
	defer func() { *g = group{} }()
	for i, position := range g.samples {
		sample := j.Name(position)
		for _, t := range g.tensors[i] {
			if err := save("/out/"+job.OutputPath(t.Name, sample), t); err != nil {
				return job.InSample(sample, err)
			}
		}
		session.Recycle(g.tensors[i]...)
	}
	return nil
}

// advance runs the next sample or the next step of its script, and reports whether work remains. After an error it
// saves the outputs so far, and the variables if they are those of the last sample that has succeeded.
func (t *task) advance() (more bool, err error) {
	switch {
	case t.checking != nil:
		return false, verify(t.checking, t.job, t.session, t.samples)
	case t.rank != nil:
		return t.rank.advance()
	case t.done == t.samples.count:
		return false, t.finish()
	}
	err = t.runSample()
	switch {
	case err == nil:
		return true, nil
	case t.hasState && t.session.IsConsistent():
		return false, errors.Join(err, t.finish())
	}
	// The state is not saved here. Any saved file would be taken in place of the last snapshot, which has a consistent
	// state as well as the checkpoints and tensors.
	return false, errors.Join(err, t.outputs.flush(t.job, t.session))
}

func (t *task) runSample() error {
	if len(t.inputs.samples) == 0 {
		t.inputs = group{}
		for i := t.done; i < t.samples.count && !t.inputs.isFull(); i++ {
			position := t.samples.at(i)
			tensors, err := t.job.ReadAt(position)
			if err != nil {
				return job.InSample(t.job.Name(position), err)
			}
			t.inputs.add(position, tensors)
		}
	}
	sample := t.inputs.samples[0]
	tensors, err := t.runStep()
	if err != nil {
		return job.InSample(t.job.Name(sample), err)
	}
	if !t.running.Done() {
		done, total := t.running.Progress()
		guest.Progress(uint64(t.done), uint64(t.samples.count), fmt.Sprintf("samples, step %d of %d", done, total))
		return nil
	}
	t.running = nil
	t.inputs.samples, t.inputs.tensors, t.done = t.inputs.samples[1:], t.inputs.tensors[1:], t.done+1
	if t.hasMetrics {
		return t.record(sample, tensors)
	}
	guest.Progress(uint64(t.done), uint64(t.samples.count), t.describe(tensors))
	t.outputs.add(sample, tensors)
	if t.outputs.isFull() {
		return t.outputs.flush(t.job, t.session)
	}
	return nil
}

// runStep continues the first of the samples that have been read. The last step returns its outputs.
func (t *task) runStep() (_ []onnx.Tensor, err error) {
	if t.running == nil {
		if t.running, err = t.session.Start(t.inputs.tensors[0]...); err != nil {
			return nil, err
		}
	}
	return t.running.Step()
}

// describe returns the text of a progress report. For a training step it has the first number of the output, the loss.
func (t *task) describe(outputs []onnx.Tensor) string {
	if t.hasState && len(outputs) > 0 {
		if x, _ := outputs[0].Float32s(); len(x) > 0 {
			return fmt.Sprintf("steps, %s %.4g", outputs[0].Name, x[0])
		}
	}
	return "samples"
}

func (t *task) finish() error {
	if t.rank != nil && !t.rank.leads() {
		return nil
	}
	guest.Metric("samples", float64(t.done))
	return errors.Join(t.outputs.flush(t.job, t.session), saveState(t.session, job.StatePath),
		t.kept.save(), t.tensors.save())
}

func save(name string, t onnx.Tensor) error {
	f, err := os.Create(name)
	if errors.Is(err, fs.ErrNotExist) {
		if err = os.MkdirAll(path.Dir(name), 0o777); err == nil {
			f, err = os.Create(name)
		}
	}
	if err != nil {
		return err
	}
	return errors.Join(onnx.WriteNPY(f, t), f.Close())
}
