package jobspec

import (
	"context"
	"maps"
	"slices"
	"strings"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

// These are the types of the fields of Options that a fitter sets.
type (
	// Products describes the matmuls of a job whose arithmetic its precision selects.
	Products = fitting.Products
	// A Preview holds the samples that stand for all samples of a long job.
	Preview = fitting.Preview
	// An Exchange describes the communication of data-parallel training.
	Exchange = fitting.Exchange
)

// Check has the fitter examine the inputs, which needs no mesh. Load must have succeeded.
func (d *Options) Check(t term.Terminal) error {
	j := d.job()
	defer d.update(j)
	return d.fitter.Check(t, j)
}

// FitTo has the fitter set the limits for a mesh, and sets Warnings. Load must have succeeded.
func (d *Options) FitTo(ctx context.Context, cl *client.Client) error {
	j := d.job()
	defer d.update(j)
	if err := d.fitter.Fit(ctx, cl, j); err != nil {
		return err
	}
	return d.checkPoolLimits()
}

// checkPoolLimits refuses retries and preemptions for a pool that is not elastic, which only the fitter can tell.
func (d *Options) checkPoolLimits() error {
	asksForRestarts := d.hasRetries && d.Retries > 0 || d.hasPreemptions && d.Preemptions > 0
	if !d.Pool || d.Elastic || !asksForRestarts {
		return nil
	}
	return term.Usage("leave them out, or use --shards for independent tasks",
		"submit: --retries and --max-preemptions cannot be used with this --pool, which ends when it loses a task")
}

// job returns the fitter's view of the options. That view shares the options' request, and update copies back the rest.
func (d *Options) job() *fitting.Job {
	j := &fitting.Job{Request: &d.Request, HasClass: d.hasClass, IsPublic: d.public, OutputPaths: d.outputPaths}
	j.Estimate = fitting.Estimate{
		Fixed: d.Fixed, DeviceMemory: d.DeviceMemory, Products: d.Products, KeepAll: d.KeepAll,
		Preview: d.Preview, Exchange: d.Exchange, Warnings: d.Warnings, Format: d.Format,
	}
	if d.Source.isBundled() {
		j.Bundled = d.Source.Text
	}
	return j
}

func (d *Options) update(j *fitting.Job) {
	d.outputPaths = j.OutputPaths
	d.Fixed = j.Fixed
	d.DeviceMemory = j.DeviceMemory
	d.Products = j.Products
	d.Format = j.Format
	d.KeepAll = j.KeepAll
	d.Preview = j.Preview
	d.Exchange = j.Exchange
	d.Warnings = j.Warnings
}

// Expand replaces the names of stored models in a job's module and inputs with the paths that find returns. It also
// adds the inputs that belong with a model, such as its adapter, unless the job already has inputs of those names.
func Expand(settings []Setting, find fitting.FindFunc) ([]Setting, error) {
	var module string
	inputs := map[string]bool{}
	for _, s := range settings {
		switch s.Option {
		case "module":
			module = s.Text
		case "input":
			name, _, _ := strings.Cut(s.Text, "=")
			inputs[name] = true
		}
	}
	expanded := slices.Clone(settings)
	for i, s := range settings {
		name := fitting.Name{Text: s.Text, Dir: s.dir, Module: module}
		if s.Option == "input" {
			name.Input, name.Text, _ = strings.Cut(s.Text, "=")
		} else if s.Option != "module" || s.isBundled() {
			continue
		}
		path, companions, err := find(name)
		if err != nil {
			return nil, err
		}
		if path != "" {
			expanded[i].Text = strings.TrimSuffix(s.Text, name.Text) + path
		}
		for _, input := range slices.Sorted(maps.Keys(companions)) {
			if !inputs[input] {
				s.Text = input + "=" + companions[input]
				expanded = append(expanded, s)
			}
		}
	}
	return expanded, nil
}
