package modelfit

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/mesh/humanize"
	"idlemesh/sandbox"
)

// maxSavedBuffers limits the buffers that a job keeps for its outputs. A task may have 65,536 device buffers, files and
// appended ranges, and the model needs some of them.
const maxSavedBuffers = 60_000

// The trainingOutputs type describes what a job holds on its device until it saves it. Sizes are in bytes.
type trainingOutputs struct {
	state       uint64 // of the files of one state
	inFloat32   uint64 // the part of that which the node can take straight from the device
	onDevice    uint64 // of one state
	variables   uint64 // the number in one state
	kept        uint64 // the number of kept states
	tensors     uint64 // of all samples
	stepTensors uint64 // the most that a task holds in its memory at once
}

// outputsOf computes the size of a training job's outputs from its trace. For each sample, shapes has the position of
// the first sample with the same shapes, whose results stand for it.
func outputsOf(j *job.Job, t trace, shapes []int) trainingOutputs {
	const allocationUnit = 256
	o := trainingOutputs{state: t.State, inFloat32: t.Float32State}
	o.kept = uint64(len(slices.Compact(slices.Sorted(slices.Values(j.Keep.Names())))))
	for _, v := range t.variables {
		if v.IsSaved() {
			o.variables++
			o.onDevice += v.Size + allocationUnit
		}
	}
	var step uint64
	for i, first := range shapes {
		if d := j.Division; d == nil || i == 0 || d.Owners[i] != d.Owners[i-1] {
			step = 0
		}
		step += t.tensorBytes[first]
		o.tensors += t.tensorBytes[first]
		o.stepTensors = max(o.stepTensors, step)
	}
	return o
}

// tensorBytes returns the bytes that a sample adds to job.TensorsFile.
func tensorBytes(outputs []onnx.Tensor) (total uint64, _ error) {
	if outputs == nil {
		return 0, errors.New("the sizes of the returned tensors are not known before the run; return only metrics")
	}
	pieces, err := job.EncodeTensors(0, outputs)
	for _, piece := range pieces {
		total += uint64(len(piece))
	}
	return total, err
}

func (o trainingOutputs) tensorBlocks() uint64 {
	return (o.tensors + job.TensorBlockBytes - 1) / job.TensorBlockBytes
}

// deviceMemory returns the bytes that the job needs besides those of its session.
func (o trainingOutputs) deviceMemory() uint64 {
	return o.kept*o.onDevice + o.tensorBlocks()*job.TensorBlockBytes
}

// reserveTraining raises the job's limits for its outputs, and returns an error if no limit would do.
func (d *onnxJob) reserveTraining(o trainingOutputs, samples int) error {
	const (
		perFile      = 1 << 10   // covers a file's header and its directory entry
		runnerMemory = 512 << 20 // besides the tensors
		tensorCopies = 4         // covers garbage that has not been collected
	)
	if o.state+o.tensors == 0 {
		return nil
	}
	states := o.kept + 1
	d.holdsOutputs = o.kept+o.tensors > 0
	if d.holdsOutputs && states*(o.variables+1)+o.tensorBlocks() > maxSavedBuffers {
		return fmt.Errorf("%d states of %d variables and %s of tensors exceed a task's %d buffers; keep fewer",
			states, o.variables, humanize.Size(o.tensors), maxSavedBuffers)
	}
	headers := o.kept * o.variables * perFile
	d.reserveOutput(states*o.state+headers+o.tensors, samples)
	if o.kept > 0 {
		converted := states*(o.state-o.inFloat32) + headers
		if converted > maxFileMemory {
			size, limit := humanize.Sizes(converted, maxFileMemory)
			return fmt.Errorf("%d states have %s that are not float32, but a task can save %s; keep fewer",
				states, size, limit)
		}
		d.raiseFileMemory(converted)
	}
	memory := runnerMemory + tensorCopies*o.stepTensors
	if memory > maxMemory {
		size, limit := humanize.Sizes(o.stepTensors, (maxMemory-runnerMemory)/tensorCopies)
		return fmt.Errorf("a step returns %s of tensors, but the limit is %s; use smaller batches", size, limit)
	}
	if memory > fitting.DefaultLimit {
		d.Limits.Memory = max(d.Limits.Memory, memory)
	}
	return nil
}

// reserveOutput raises the job's limit on outputs to hold a state of the given size.
func (d *onnxJob) reserveOutput(state uint64, samples int) {
	const perSample, slack = 1 << 10, 32 << 20 // These cover the losses, and the rounding of files to chunks.
	d.stateFiles = state + perSample*uint64(samples) + slack
	if d.stateFiles > cmp.Or(d.Limits.Output, fitting.DefaultLimit) {
		d.Limits.Output = d.stateFiles
	}
}

// These are the largest memory of a task, and the bytes of files that its worker can then hold.
const (
	maxMemory     = 4 << 30
	maxFileMemory = (maxMemory + sandbox.WorkerOverhead) / sandbox.FileShare
)

// reserveFileMemory is for a job without device requests, whose state passes through the worker's memory. It raises the
// job's memory, so that the job goes only to a node that can save the state. Any other node would fail after the last
// step, when all the work has been paid for.
func (d *onnxJob) reserveFileMemory() error {
	if d.stateFiles > maxFileMemory {
		size, limit := humanize.Sizes(d.stateFiles, maxFileMemory)
		return term.Usage("leave out --transcript and --audit any",
			"submit: the states and tensors take %s, but with a transcript a task can save %s", size, limit)
	}
	d.raiseFileMemory(d.stateFiles)
	return nil
}

func (d *onnxJob) raiseFileMemory(files uint64) {
	if worker := files * sandbox.FileShare; worker > fitting.DefaultLimit+sandbox.WorkerOverhead {
		d.Limits.Memory = max(d.Limits.Memory, worker-sandbox.WorkerOverhead)
	}
}
