// Package modelfit fits the jobs of the bundled modules that run models: ONNX graphs, the tensor service and language
// models.
//
// To fit a job is to check its inputs on the tenant's machine, and to raise its limits to what they need; see package
// fitting. A sample is one run of a model's graph, and to trace it is to go through its operations without computing. A
// Fitter serves one job, and is not safe for concurrent use.
package modelfit

import (
	"context"
	"strings"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/serving/preflight"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// A Fitter implements fitting.Fitter. The zero value is ready to use.
type Fitter struct {
	onnx *onnxJob // nil unless the job's module is the bundled ONNX runner
}

// Open implements fitting.Fitter.
func (f *Fitter) Open(t term.Terminal, j *fitting.Job, path string) (runner string, _ error) {
	if j.Bundled != "" && !j.HasClass {
		j.Needs.Class = bundledClass(j.Bundled)
	}
	switch {
	case j.Bundled == onnxModule:
		f.onnx = &onnxJob{Job: j}
		return onnxModule, nil
	case j.Bundled == "" && isONNX(path):
		f.onnx = &onnxJob{Job: j}
		return f.onnx.runner(), f.onnx.addModel(t, path)
	}
	return "", nil
}

// Check implements fitting.Fitter. A language model is examined only in Fit, because the mesh decides its kernels.
func (f *Fitter) Check(t term.Terminal, j *fitting.Job) error {
	if f.onnx == nil {
		return nil
	}
	f.onnx.Job = j
	return f.onnx.check(t)
}

// Fit implements fitting.Fitter.
func (f *Fitter) Fit(ctx context.Context, cl *client.Client, j *fitting.Job) error {
	if err := f.fitLimits(ctx, cl, j); err != nil {
		return err
	}
	f.chooseFormat(ctx, cl, j)
	return nil
}

// chooseFormat gives a job the kernels for 16 bits and int8 if it may need them. A script can ask for them in any later
// message, and a job's version of the kernel table never changes.
func (f *Fitter) chooseFormat(ctx context.Context, cl *client.Client, j *fitting.Job) {
	flags, _ := job.ParseFlags(j.Args) // The runner reports wrong arguments.
	isFromPython := f.onnx != nil && flags.Autocast
	format, asks := wire.HalfFormat, j.AsksForHalf() || isFromPython && f.onnx.asksForHalf
	if j.AsksForInt8() {
		format, asks = wire.Int8Format, true
	}
	isScript := isFromPython && f.onnx.tensorService != nil
	if !asks && !isScript {
		return
	}
	if !cl.PreferHalf(ctx, j.Request) {
		reason := "no matching node has version 10 of the kernel table; have the operator upgrade the nodes"
		if j.Labels[wire.FormatLabel] != "" {
			reason = "the run has begun in it"
		}
		if asks {
			j.Warnings = append(j.Warnings, format+" matmuls compute in float32, because "+reason)
		}
		format = wire.Float32Format
	}
	if asks {
		j.Format = format
	}
	if isFromPython { // The package passes this on to the run's later jobs.
		if j.Labels == nil {
			j.Labels = map[string]string{}
		}
		j.Labels[wire.FormatLabel] = format
	}
}

func (f *Fitter) fitLimits(ctx context.Context, cl *client.Client, j *fitting.Job) error {
	if f.onnx != nil {
		f.onnx.Job = j
		if err := refuseUnused(onnxModule, j.Request); err != nil {
			return err
		}
		return f.onnx.fit(ctx, cl)
	}
	if j.Bundled != "" {
		if err := preflight.CheckArguments(j.Bundled, j.Args); err != nil {
			return term.Usage("meshctl submit "+j.Bundled+" -- -help", "submit: %s", term.Clean(err.Error()))
		}
		if err := refuseUnused(j.Bundled, j.Request); err != nil {
			return err
		}
	}
	asked := j.Needs.VRAM
	warnings, err := FitLanguageModel(ctx, cl, j.Request)
	j.Warnings = append(j.Warnings, warnings...)
	if j.Needs.VRAM > asked {
		j.DeviceMemory = j.Needs.VRAM
	}
	return err
}

// refuseUnused refuses an argument or an input that a bundled module would accept without using it.
func refuseUnused(module string, r *client.Request) error {
	if unused, _ := preflight.Ignored(module, r); len(unused) > 0 {
		return term.Usage("", "submit: %s", term.Clean(strings.Join(unused, " · ")))
	}
	return nil
}
