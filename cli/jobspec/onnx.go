package jobspec

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"idlemesh/cli/term"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/gpu/model/onnx/message"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/workload"
	"idlemesh/sandbox"
)

const (
	onnxModule  = "onnx"
	maxProblems = 20 // that are printed
)

func isONNX(path string) bool { return strings.EqualFold(filepath.Ext(path), ".onnx") }

// addModel adds an ONNX file and its external data to the inputs.
func (d *Options) addModel(t term.Terminal, path string) error {
	excerpts, err := d.takeSources()
	if err != nil {
		return term.Usage("", "submit: %s", term.Clean(err.Error()))
	}
	count := 0
	addInput := func(name string, in client.Input) (onnx.File, error) {
		if slices.ContainsFunc(d.Inputs, func(in client.Input) bool { return in.Name == name }) {
			return onnx.File{}, fmt.Errorf("the input name %q is reserved for the model", name)
		}
		in.Name, in.Public = name, d.public
		d.Inputs, count = append(d.Inputs, in), count+1
		r, err := sectionOf(in.Open)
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
			if namesOutput(filepath.Dir(path), location) {
				d.addOutput(job.DataFile(count), location)
				count++
				external = append(external, location)
				return onnx.File{SectionReader: unreadFile(&client.Stored{})}, nil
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

// CheckONNX checks the operators and the inputs of an ONNX job, and lists every problem. It then traces samples of
// each shape, which sets Fixed and DeviceMemory. It does nothing for other jobs.
func (d *Options) CheckONNX(t term.Terminal) error {
	if !d.isONNX {
		return nil
	}
	if d.runsTensorService() {
		return d.checkTensorService(t)
	}
	for name := range d.outputPaths {
		if !strings.HasPrefix(name, job.ModelFile) { // Only the runner can read such samples.
			return nil
		}
	}
	files, err := Files(d.Inputs)
	if err != nil {
		return fmt.Errorf("submit: %w", term.PlainError(err))
	}
	var paths []string
	for _, f := range files {
		paths = append(paths, f.Path)
	}
	j, err := job.Open(paths, func(path string) (onnx.File, func(), error) {
		r, err := FindFile(files, path)
		return onnx.File{SectionReader: r}, func() {}, err
	})
	if err != nil {
		return term.Usage("meshctl submit MODEL.onnx --input NAME=FILE.npy", "submit: %s", term.Clean(err.Error()))
	}
	defer j.Close()
	var problems problemList
	shapes, sizes := problems.checkSamples(j)
	if n := j.Count(); int(d.Shards) > n {
		problems.add("", fmt.Errorf("%d shards cannot share %d %s; pass directories of .npy files as inputs",
			d.Shards, n, humanize.Plural(n, "sample")))
	}
	problems.add("", d.divide(j))
	if len(problems) == 0 {
		d.estimate(j, shapes, &problems)
		d.Preview = previewOf(j.Model.HasState(), shapes, sizes)
		skipsSamples := d.Preview != nil || d.Exchange != nil
		d.KeepAll = j.Keep.DependsOnMetrics() || skipsSamples && len(j.Keep.Names()) > 0
	}
	if len(problems) == 0 && j.Model.IsScripted() {
		d.Preview = previewOfScripts(shapes, sizes, int(d.Shards))
		if !j.Model.CanEndEarly() { // The other scripts are those of language models.
			d.Env = workload.DeclareImages(d.Env)
		}
	}
	return problems.report(t, d.Name, j)
}

// divide makes a pool of a job with a division elastic. It refuses any other job with state and several tasks.
func (d *Options) divide(j *job.Job) error {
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

// reserveOutput raises the job's limit on outputs to hold a state of the given size.
func (d *Options) reserveOutput(state uint64, samples int) {
	const perSample, slack = 1 << 10, 32 << 20 // These cover the losses, and the rounding of files to chunks.
	d.stateFiles = state + perSample*uint64(samples) + slack
	if d.stateFiles > cmp.Or(d.Limits.Output, defaultLimit) {
		d.Limits.Output = d.stateFiles
	}
}

// defaultLimit is a job's default limit on both memory and outputs, in bytes.
const defaultLimit = 1 << 30

// These are the largest memory of a task, and the bytes of files that its worker can then hold.
const (
	maxMemory     = 4 << 30
	maxFileMemory = (maxMemory + sandbox.WorkerOverhead) / sandbox.FileShare
)

// reserveFileMemory is for a job without device requests, whose state passes through the worker's memory. It raises the
// job's memory, so that the job goes only to a node that can save the state. Any other node would fail after the last
// step, when all the work has been paid for.
func (d *Options) reserveFileMemory() error {
	if d.stateFiles > maxFileMemory {
		size, limit := humanize.Sizes(d.stateFiles, maxFileMemory)
		return term.Usage("leave out --transcript and --audit any, or ask the operator to run meshctl mesh upgrade",
			"submit: the states and tensors take %s, but with a transcript or below feature level %d a task can save %s",
			size, record.LevelState, limit)
	}
	d.raiseFileMemory(d.stateFiles)
	return nil
}

func (d *Options) raiseFileMemory(files uint64) {
	if worker := files * sandbox.FileShare; worker > defaultLimit+sandbox.WorkerOverhead {
		d.Limits.Memory = max(d.Limits.Memory, worker-sandbox.WorkerOverhead)
	}
}

// A problemList collects the reasons why a job cannot run. It merges equal problems of different samples.
type problemList []problem

type problem struct {
	text, sample string
	others       int // further samples with the same problem
}

func (l *problemList) add(sample string, err error) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			l.add(sample, err)
		}
	} else if err != nil {
		i := slices.IndexFunc(*l, func(p problem) bool { return p.text == err.Error() })
		if i < 0 {
			*l = append(*l, problem{text: err.Error(), sample: sample})
		} else {
			(*l)[i].others++
		}
	}
}

// checkSamples checks the headers of all samples, and returns for each the position of the first sample with the same
// shapes. The map has the number of elements of those first samples.
func (l *problemList) checkSamples(j *job.Job) (firsts []int, sizes map[int]int) {
	seen, sizes := map[string]int{}, map[int]int{}
	var previous []onnx.Tensor
	isScripted := j.Model.IsScripted()
	for position := range j.Count() {
		inputs, err := j.StatAt(position)
		if position > 0 && err == nil && len(*l) == 0 && !isScripted && slices.EqualFunc(inputs, previous, sameHeader) {
			firsts = append(firsts, firsts[position-1])
			continue
		}
		previous = inputs
		if err := errors.Join(err, j.Model.Check(inputs...)); err != nil {
			l.add(j.Name(position), err)
		}
		shapes := fmt.Sprint(inputs)
		if isScripted && len(*l) == 0 {
			graphs, err := graphsOf(j, position)
			l.add(j.Name(position), err)
			shapes += fmt.Sprint(graphs)
		}
		if _, known := seen[shapes]; !known {
			seen[shapes] = position
			sizes[position] = elementsOf(inputs)
		}
		firsts = append(firsts, seen[shapes])
	}
	return firsts, sizes
}

func sameHeader(a, b onnx.Tensor) bool {
	return a.Name == b.Name && a.Type == b.Type && slices.Equal(a.Shape, b.Shape)
}

// graphsOf returns the graph of each step of a sample, which decides its work more than the shapes of its inputs do.
func graphsOf(j *job.Job, position int) (graphs []int, _ error) {
	inputs, err := j.ReadAt(position)
	if err != nil {
		return nil, err
	}
	steps, err := j.Model.Steps(inputs...)
	for _, s := range steps {
		graphs = append(graphs, s.Graph)
	}
	return graphs, err
}

func elementsOf(tensors []onnx.Tensor) (total int) {
	for _, t := range tensors {
		count := 1
		for _, size := range t.Shape {
			count *= size
		}
		total += count
	}
	return total
}

// report prints the problems of a job, and returns an error if there are any.
func (l problemList) report(t term.Terminal, name string, j *job.Job) error {
	if len(l) == 0 {
		return nil
	}
	for _, p := range l[:min(len(l), maxProblems)] {
		switch {
		case p.sample == "" || p.others+1 == j.Count():
		case p.others > 0:
			p.text += fmt.Sprintf(" (%s and %d more)", p.sample, p.others)
		default:
			p.text += " (" + p.sample + ")"
		}
		t.State("problem", term.Clean(p.text))
	}
	usage := "meshctl submit " + name
	for _, in := range j.Model.Inputs[:min(len(j.Model.Inputs), maxProblems)] {
		usage += " --input " + job.FileName(in.Name) + "=FILE.npy"
	}
	return term.Usage(term.Clean(usage), "submit: %s: %d %s; nothing was uploaded",
		name, len(l), humanize.Plural(len(l), "problem"))
}
