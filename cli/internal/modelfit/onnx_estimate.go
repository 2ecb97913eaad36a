package modelfit

import (
	"slices"

	"idlemesh/cli/internal/fitting"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
)

// These constants bound the time that an estimate takes.
const (
	maxEstimatedRuns = 256 // besides one for each further shape
	maxShapesForAll  = 4   // most shapes that are traced for every kind of device
)

// runsToEstimate returns the samples whose traces, in this order, give a session the device memory that all samples
// would. Its argument has the first sample of the same shapes for each sample. The result is exact unless the shapes
// change so often that some changes are left out.
func runsToEstimate[T comparable](shapes []T) (runs []T, exact bool) {
	exact = true
	seen := map[T]bool{}
	for i, s := range shapes {
		switch {
		case i >= 2 && shapes[i-1] == s && shapes[i-2] == s: // The second run shows whether a repetition needs more.
		case !seen[s] || len(runs) < maxEstimatedRuns:
			runs = append(runs, s)
		default:
			exact = false
		}
		seen[s] = true
	}
	if len(seen) == 1 {
		return runs[:1], true
	}
	return runs, exact && len(seen) <= maxShapesForAll
}

// estimate traces the samples in order, because one may use the variables that an earlier one has created.
func (d *onnxJob) estimate(j *job.Job, shapes []int, problems *problemList) {
	runs, exact := runsToEstimate(shapes)
	isUniform := len(runs) == 1
	if isUniform && j.Model.IsScripted() {
		runs = slices.Repeat(runs, onnx.ScriptRuns)
	}
	flags, _ := job.ParseFlags(d.Args) // The runner reports wrong arguments.
	targets := flags.Targets(j.Model)
	if !exact { // Otherwise the memory must suffice on whichever device wins the auction.
		targets = targets[:1]
	}
	d.Fixed = true
	var outputs trainingOutputs
	for _, target := range targets {
		e := traceRuns(j, target, runs, problems)
		if d.Exchange != nil {
			d.Exchange.Bytes = 0
			for _, v := range j.Division.Exchanged(e.variables) {
				d.Exchange.Bytes += v.Size
			}
		}
		if e.State >= outputs.state {
			outputs = outputsOf(j, e, shapes)
		}
		d.Products = fitting.NewProducts(flags.Precision, e.Cost.FLOP, e.LargeProducts, e.HalfFLOP)
		d.Fixed = d.Fixed && e.Fixed
		d.stateMemory, d.largestBatch = outputs.onDevice, e.largestBatch
		d.DeviceMemory = max(d.DeviceMemory, e.Memory+outputs.deviceMemory())
		if len(*problems) > 0 {
			d.Fixed = false
			break
		}
	}
	problems.add("", d.reserveTraining(outputs, j.Count()))
	if d.Exchange != nil { // Every rank gets all tensors.
		d.Exchange.Bytes += outputs.tensors / uint64(max(d.Exchange.Steps, 1))
		d.Exchanged = uint64(d.Exchange.Steps) * d.Exchange.Bytes
	}
	if !d.Fixed {
		d.DeviceMemory = 0
	}
	// On a GPU this figure becomes the job's quota, so it is set only if it is certain to be enough. Each shard has an
	// order of its own.
	if d.Fixed && exact && (isUniform || d.Shards <= 1) {
		const step = 16 << 20
		d.modelMemory = (d.DeviceMemory/step + 1) * step
	}
}

// A trace describes the runs of one session.
type trace struct {
	onnx.Estimate
	variables   []onnx.Variable
	tensorBytes map[int]uint64 // bytes that each sample returns besides its metrics
	// The largestBatch field is the first dimension of the first input, which by convention counts the examples.
	largestBatch int
}

// traceRuns goes through the given samples in order without computing them, and returns their total work and memory. It
// adds each sample's error to problems.
func traceRuns(j *job.Job, target onnx.Target, runs []int, problems *problemList) trace {
	e, err := j.Model.NewEstimator(target)
	if err != nil {
		problems.add("", err)
		return trace{}
	}
	largestBatch := 0
	returned := map[int]uint64{}
	failed := map[int]bool{}
	recent := map[int][]onnx.Tensor{} // Runs alternate between a few shapes, and a sample can take long to read.
	for _, sample := range runs {
		if failed[sample] {
			continue
		}
		if len(recent) > maxShapesForAll {
			clear(recent)
		}
		var err error
		if recent[sample] == nil {
			recent[sample], err = j.ReadAt(sample)
		}
		if inputs := recent[sample]; len(inputs) > 0 && len(inputs[0].Shape) > 0 {
			largestBatch = max(largestBatch, inputs[0].Shape[0])
		}
		if err == nil {
			err = e.Run(recent[sample]...)
		}
		if err == nil && j.ReportsTensors() {
			returned[sample], err = tensorBytes(e.Outputs())
		}
		problems.add(j.Name(sample), err)
		failed[sample] = err != nil
	}
	return trace{e.Total(), e.Variables(), returned, largestBatch}
}
