package modelfit

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/gpu/model/onnx/message"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market/workload"
)

const (
	onnxModule  = "onnx"
	maxProblems = 20 // that are printed
)

// An onnxJob is a job of the bundled ONNX runner, with what its traces have shown. Sizes are in bytes.
type onnxJob struct {
	*fitting.Job
	modelMemory   uint64       // device memory that is certain to suffice, or zero
	stateMemory   uint64       // the part of DeviceMemory that the variables of a training job take
	largestBatch  int          // the first dimension of the first input, in the samples that were traced
	holdsOutputs  bool         // DeviceMemory includes kept checkpoints or returned tensors
	stateFiles    uint64       // the outputs that a job with state needs, or zero
	asksForHalf   bool         // the model has products in 16 bits
	tensorService *tensorNeeds // nil unless the job runs the tensor service
}

func isONNX(path string) bool { return strings.EqualFold(filepath.Ext(path), ".onnx") }

// addModel adds an ONNX file and its external data to the inputs.
func (d *onnxJob) addModel(t term.Terminal, path string) error {
	excerpts, err := d.takeSources()
	if err != nil {
		return term.Usage("", "submit: %s", term.Clean(err.Error()))
	}
	count := 0
	addInput := func(name string, in client.Input) (onnx.File, error) {
		if slices.ContainsFunc(d.Inputs, func(in client.Input) bool { return in.Name == name }) {
			return onnx.File{}, fmt.Errorf("the input name %q is reserved for the model", name)
		}
		in.Name, in.Public = name, d.IsPublic
		d.Inputs, count = append(d.Inputs, in), count+1
		r, err := fitting.SectionOf(in.Open)
		return onnx.File{SectionReader: r}, err
	}
	add := func(name, path string) (onnx.File, error) {
		if info, err := os.Stat(path); err != nil {
			return onnx.File{}, term.PlainError(err)
		} else if !info.Mode().IsRegular() {
			return onnx.File{}, errors.New("not a regular file")
		}
		return addInput(name, client.Input{Open: func() (io.ReadCloser, error) { return os.Open(path) }})
	}
	var external []string
	file, err := add(job.ModelFile, path)
	if err == nil {
		_, err = onnx.Load(file, func(location string) (onnx.File, error) {
			if in, ok := excerpts[location]; ok {
				external = append(external, location)
				return addInput(job.DataFile(count), in)
			}
			if fitting.NamesOutput(filepath.Dir(path), location) {
				d.AddOutput(job.DataFile(count), location)
				count++
				external = append(external, location)
				return onnx.File{SectionReader: fitting.UnreadFile(&client.Stored{})}, nil
			}
			target, err := externalPath(path, location)
			if err != nil {
				return onnx.File{}, err
			}
			external = append(external, location)
			return add(job.DataFile(count), target)
		})
	}
	if err != nil {
		return term.Usage("", "submit: %s: %s", filepath.Base(path), term.Clean(err.Error()))
	}
	if n := len(external); n > 0 {
		t.Notice(message.Routine, "model", fmt.Sprintf("%d %s of external data: %s", n, humanize.Plural(n, "file"),
			strings.Join(external[:min(n, maxProblems)], ", ")))
	}
	return nil
}

// externalPath resolves the location of external data. A downloaded model could name any of the tenant's private files,
// so hidden files are refused, and so are symlinks that lead away from the model. The model may itself be a symlink, as
// in the Hugging Face cache.
func externalPath(model, location string) (string, error) {
	if strings.Contains("/"+location, "/.") {
		return "", errors.New("hidden files are not uploaded")
	}
	dir, errDir := filepath.EvalSymlinks(filepath.Dir(model))
	resolved, errModel := filepath.EvalSymlinks(model)
	path := filepath.Join(dir, filepath.FromSlash(location))
	target, err := filepath.EvalSymlinks(path)
	if err := errors.Join(errDir, errModel, err); err != nil {
		return "", term.PlainError(err)
	}
	beside := filepath.Dir(target) == filepath.Dir(resolved) && !strings.HasPrefix(filepath.Base(target), ".")
	if target != path && !beside {
		return "", errors.New("it is a link to another directory; copy the file next to the model")
	}
	return target, nil
}

// check checks the operators and the inputs, and lists every problem. It then traces samples of each shape, which sets
// Fixed and DeviceMemory.
func (d *onnxJob) check(t term.Terminal) error {
	if d.runsTensorService() {
		return d.checkTensorService(t)
	}
	for name := range d.OutputPaths {
		if !strings.HasPrefix(name, job.ModelFile) { // Only the runner can read such samples.
			return nil
		}
	}
	files, err := fitting.Files(d.Inputs)
	if err != nil {
		return fmt.Errorf("submit: %w", term.PlainError(err))
	}
	var paths []string
	for _, f := range files {
		paths = append(paths, f.Path)
	}
	j, err := job.Open(paths, func(path string) (onnx.File, func(), error) {
		r, err := fitting.FindFile(files, path)
		return onnx.File{SectionReader: r}, func() {}, err
	})
	if err != nil {
		return term.Usage("meshctl submit MODEL.onnx --input NAME=FILE.npy", "submit: %s", term.Clean(err.Error()))
	}
	defer j.Close()
	if j.Model.NeedsArrayKernels() {
		d.Needs.Features |= record.FeatureArrayKernels
	}
	d.asksForHalf = j.Model.AsksForHalf()
	var problems problemList
	shapes, sizes := problems.checkSamples(j)
	if n := j.Count(); int(d.Shards) > n {
		problems.add("", fmt.Errorf("%d shards cannot share %d %s; pass directories of .npy files as inputs",
			d.Shards, n, humanize.Plural(n, "sample")))
	}
	problems.add("", d.divide(j))
	if len(problems) == 0 {
		d.estimate(j, shapes, &problems)
		d.Preview = fitting.PreviewOf(j.Model.HasState(), shapes, sizes)
		skipsSamples := d.Preview != nil || d.Exchange != nil
		d.KeepAll = j.Keep.DependsOnMetrics() || skipsSamples && len(j.Keep.Names()) > 0
	}
	if len(problems) == 0 && j.Model.IsScripted() {
		d.Preview = fitting.PreviewOfScripts(shapes, sizes, int(d.Shards))
		if !j.Model.CanEndEarly() { // The other scripts are those of language models.
			d.Env = workload.DeclareImages(d.Env)
		}
	}
	return problems.report(t, d.Name, j)
}

// divide handles a training job with several tasks. If its samples are divided among the ranks of a pool, it makes the
// pool elastic, so that a lost rank is replaced. Any other job with state and several tasks is refused.
func (d *onnxJob) divide(j *job.Job) error {
	switch {
	case d.Shards <= 1 || !j.Model.HasState():
		return nil
	case j.Division == nil || !d.Pool:
		return errors.New("the model has state, so its samples must run in order; remove --shards or --pool")
	case j.Division.Ranks != int(d.Shards):
		return fmt.Errorf("the samples are divided among %d ranks; use --pool %[1]d", j.Division.Ranks)
	case d.Retries == 0:
		return errors.New("data-parallel training replaces a lost node, so --retries cannot be 0")
	}
	d.Elastic, d.Exchange = true, exchangeOf(j.Division)
	return nil
}

func exchangeOf(d *job.Division) *fitting.Exchange {
	return &fitting.Exchange{
		Steps: bytes.Count(d.Owners, []byte{job.EveryRank}),
		Step:  fitting.PreviewAt(0, max(slices.Index(d.Owners, job.EveryRank), 0)),
	}
}
