// Package fitting defines how a job is adapted to its module before it is submitted.
//
// To fit a job is to check its inputs on the tenant's machine, and to raise its limits to what they need. That takes
// knowledge of the module, such as how much memory a model occupies. A Fitter has that knowledge, so that package
// jobspec needs none. This package holds what both sides share. Nothing in it is safe for concurrent use.
package fitting

import (
	"context"

	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

// DefaultLimit is a job's default limit on both memory and outputs, in bytes.
const DefaultLimit = 1 << 30

// A Fitter fits one job. Its methods are called in this order, and do nothing for a module that it does not know.
type Fitter interface {
	// Open is called before a bundled module or the one at a local path is loaded. If the source stands for a model, Open
	// returns the name of the bundled module that runs it, and adds the model's files to the inputs.
	Open(t term.Terminal, j *Job, path string) (runner string, err error)
	// Check examines the inputs without a mesh, and fills in the estimate.
	Check(t term.Terminal, j *Job) error
	// Fit sets the limits that depend on the mesh, and fails if no provider could meet them.
	Fit(ctx context.Context, cl *client.Client, j *Job) error
}

// A Job is what a Fitter may read and change.
type Job struct {
	*client.Request
	Estimate
	Bundled  string // name of the bundled module that the tenant has asked for, or empty
	HasClass bool   // whether the tenant has set Needs.Class
	IsPublic bool   // whether all inputs are public
	// OutputPaths has the path, such as j-5wq2k7rn/weights.bin, of each input that is an output of an earlier job.
	OutputPaths map[string]string
}

// AddOutput adds an input that is the output of an earlier job. It stays on the mesh, where it is looked up later.
func (j *Job) AddOutput(name, path string) {
	j.Inputs = append(j.Inputs, client.Input{Name: name, Stored: &client.Stored{}})
	if j.OutputPaths == nil {
		j.OutputPaths = map[string]string{}
	}
	j.OutputPaths[name] = path
}

// An Estimate is what a Fitter has found out about a job. The fields of jobspec.Options document each part.
type Estimate struct {
	Fixed        bool
	DeviceMemory uint64
	Products     Products
	Format       string
	KeepAll      bool
	Preview      *Preview
	Exchange     *Exchange
	Warnings     []string
}

// A Name is a job's module or one of its inputs, as the tenant has written it. It may name a stored model.
type Name struct {
	Text   string
	Dir    string // base for relative paths
	Input  string // name of the input, or empty for the module
	Module string // the job's module, as the tenant has written it
}

// A FindFunc returns the path that a Name stands for, or "" if it stands for itself. The map has the paths of further
// inputs that belong to it, by their names.
type FindFunc func(Name) (path string, companions map[string]string, err error)
