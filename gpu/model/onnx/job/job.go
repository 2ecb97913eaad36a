// Package job maps job files to tensors.
//
// The bundled onnx module follows this layout, and meshctl checks it before uploading:
//
//	/in/model.onnx             the model; model.onnx.1 and so on hold its external data
//	/in/INPUT                  a .npy file that every sample shares
//	/in/INPUT/SAMPLE.npy       or one file for each sample
//	/in/model.onnx.samples     or a table of all samples, with their rows in model.onnx.rows
//	/in/model.onnx.ranks       the rank of each sample, if a pool trains the model
//	/in/model.onnx.keep        the points at which to keep a checkpoint
//	/out/OUTPUT.npy            the result if no input is a directory
//	/out/OUTPUT/SAMPLE.npy     the results otherwise
//	/out/model.onnx.state/VARIABLE.npy   the variables after the last sample, if the model has state
//	/out/model.onnx.kept/NAME/VARIABLE.npy   the same for each kept checkpoint
//	/out/model.onnx.tensors    the tensors that samples return besides their metrics
package job

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/model/onnx"
)

// ModelFile is the name of the job input that holds the model.
const ModelFile = contract.ModelFile

// A model reports metrics through its first two outputs. The first is a vector of numbers. The second is text
// with the sample's phase, such as "train", on its first line, and the name of each number on a further line.
const (
	MetricsOutput     = contract.MetricsOutput
	MetricNamesOutput = contract.MetricNamesOutput
)

// TrainPhase is the phase of a sample that computes gradients.
const TrainPhase = contract.TrainPhase

// DataFile returns the name of the job input that holds the i-th file of external data, counting from 1 in the order
// of onnx.Load.
func DataFile(i int) string { return ModelFile + "." + strconv.Itoa(i) }

// FileName returns the name of a model's input or output as a single path element. It percent-encodes the characters
// that would break a path or a NAME=FILE argument.
func FileName(name string) string {
	reserved := name == "." || name == ".." || strings.HasPrefix(name, ModelFile)
	var b strings.Builder
	for i, c := range []byte(name) {
		if reserved && i == 0 || c < ' ' || strings.IndexByte(`%/\=`, c) >= 0 {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// An Opener opens the file at a path under /in. Its second result closes the file.
type Opener func(path string) (file onnx.File, done func(), err error)

// A Job is a model with its samples.
type Job struct {
	Model *onnx.Model
	// Samples lists the sorted paths of the .npy files in the input directories. If no input is a directory, there is
	// one sample with an empty name. A job with a sample table has no such list; see Count.
	Samples []string
	// Division is nil unless the job trains on several devices.
	Division *Division
	// Keep has the checkpoints that the job keeps.
	Keep KeepPlan

	open    Opener
	inputs  []input
	table   *table // nil unless the samples are in a table
	closers []func()
}

// An input is an entry of /in.
type input struct {
	name    string
	samples []string // nil for a file
}

// Open loads the model of a job, given the paths of all files under /in. The caller must close the job.
func Open(paths []string, open Opener) (*Job, error) {
	j := &Job{open: open}
	err := j.load()
	if err == nil {
		err = j.list(slices.Sorted(slices.Values(paths)))
	}
	if err == nil && slices.Contains(paths, TableFile) {
		err = j.openTable()
	}
	if err == nil && slices.Contains(paths, DivisionFile) {
		err = j.openDivision()
	}
	if err == nil && slices.Contains(paths, KeepFile) {
		err = j.openKeepPlan()
	}
	if err != nil {
		j.Close()
		return nil, err
	}
	return j, nil
}

// Close closes the model's files.
func (j *Job) Close() {
	for _, done := range j.closers {
		done()
	}
	j.closers = nil
}

func (j *Job) load() error {
	f, err := j.keep(ModelFile)
	if err != nil {
		return err
	}
	count := 0
	j.Model, err = onnx.Load(f, func(string) (onnx.File, error) {
		count++
		return j.onDemand(DataFile(count))
	})
	return err
}

// keep opens a file until the job is closed.
func (j *Job) keep(path string) (onnx.File, error) {
	f, done, err := j.open(path)
	if err == nil {
		j.closers = append(j.closers, done)
	}
	return f, err
}

// onDemand returns a file that is open only while it is read, because a model can have more files of external data
// than a task may have open.
func (j *Job) onDemand(path string) (onnx.File, error) {
	f, done, err := j.open(path)
	if err != nil {
		return f, err
	}
	done()
	f.SectionReader = io.NewSectionReader(reopener{j.open, path}, 0, f.Size())
	return f, nil
}

type reopener struct {
	open Opener
	path string
}

func (r reopener) ReadAt(p []byte, offset int64) (int, error) {
	f, done, err := r.open(r.path)
	if err != nil {
		return 0, err
	}
	defer done()
	return f.ReadAt(p, offset)
}

func (j *Job) list(paths []string) error {
	for _, path := range paths {
		name, sample, inDirectory := strings.Cut(path, "/")
		if strings.HasPrefix(name, ModelFile) {
			continue
		}
		if len(j.inputs) == 0 || j.inputs[len(j.inputs)-1].name != name {
			j.inputs = append(j.inputs, input{name: name})
		}
		in := &j.inputs[len(j.inputs)-1]
		if inDirectory && strings.HasSuffix(sample, ".npy") {
			in.samples, j.Samples = append(in.samples, sample), append(j.Samples, sample)
		} else if inDirectory && in.samples == nil {
			in.samples = []string{}
		}
	}
	for _, in := range j.inputs {
		if in.samples != nil && len(in.samples) == 0 {
			return fmt.Errorf("the directory of input %q has no .npy files", in.name)
		}
	}
	slices.Sort(j.Samples)
	if j.Samples = slices.Compact(j.Samples); j.Samples == nil {
		j.Samples = []string{""}
	}
	return nil
}

// openTable makes the job read its samples from TableFile and RowsFile instead of separate .npy files.
func (j *Job) openTable() error {
	if len(j.inputs) > 0 {
		return fmt.Errorf("input %q cannot be combined with %s, which holds all inputs", j.inputs[0].name, TableFile)
	}
	samples, err := j.keep(TableFile)
	if err != nil {
		return err
	}
	rows, err := j.keep(RowsFile)
	if err != nil {
		return err
	}
	j.Samples = nil
	return inTable(func() { j.table = openTable(samples.SectionReader, rows.SectionReader, j.Model.Inputs) })
}

func inTable(read func()) error {
	if err := abort.Catch(read); err != nil {
		return fmt.Errorf("%s: %w", TableFile, err)
	}
	return nil
}

// Count returns the number of samples, whether they are files or in a table.
func (j *Job) Count() int {
	if j.table != nil {
		return j.table.count
	}
	return len(j.Samples)
}

// Name returns the name of the sample at a position below Count.
func (j *Job) Name(position int) string {
	if j.table != nil {
		return fmt.Sprintf("%06d.npy", position)
	}
	return j.Samples[position]
}

// ReadAt returns the inputs of the sample at a position below Count.
func (j *Job) ReadAt(position int) (tensors []onnx.Tensor, err error) {
	if j.table == nil {
		return j.Read(j.Samples[position])
	}
	err = inTable(func() { tensors = j.table.sample(position, true) })
	return tensors, err
}

// StatAt returns the names, types and shapes of the inputs of the sample at a position below Count, as tensors without
// data. ReadAt also returns the data.
func (j *Job) StatAt(position int) (tensors []onnx.Tensor, err error) {
	if j.table == nil {
		return j.Stat(j.Samples[position])
	}
	err = inTable(func() { tensors = j.table.sample(position, false) })
	return tensors, err
}

// Shard returns the samples of one of count tasks. Samples are dealt in turn, which balances sorted sizes.
func (j *Job) Shard(index, count int) (samples []string) {
	for i := index; i < len(j.Samples); i += count {
		samples = append(samples, j.Samples[i])
	}
	return samples
}

// Read returns the inputs of one of Samples.
func (j *Job) Read(sample string) ([]onnx.Tensor, error) { return j.read(sample, onnx.ReadNPY) }

// Stat returns the names, types and shapes of the inputs of one of Samples, as tensors without data. If some files are
// invalid, it returns the other tensors together with the error.
func (j *Job) Stat(sample string) ([]onnx.Tensor, error) { return j.read(sample, onnx.StatNPY) }

func (j *Job) read(sample string, decode func(*io.SectionReader) (onnx.Tensor, error)) ([]onnx.Tensor, error) {
	var tensors []onnx.Tensor
	var errs []error
	for _, in := range j.inputs {
		path := in.name
		if in.samples != nil {
			if _, found := slices.BinarySearch(in.samples, sample); !found {
				continue // The model reports the input as missing.
			}
			path += "/" + sample
		}
		var t onnx.Tensor
		f, done, err := j.open(path)
		if err == nil {
			t, err = decode(f.SectionReader)
			done()
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("input %q: %w", in.name, err))
			continue
		}
		t.Name = j.inputName(in.name)
		tensors = append(tensors, t)
	}
	return tensors, errors.Join(errs...)
}

// inputName undoes FileName.
func (j *Job) inputName(file string) string {
	for _, in := range j.Model.Inputs {
		if FileName(in.Name) == file {
			return in.Name
		}
	}
	return file
}

// OutputPath returns the path under /out of one output of a sample.
func OutputPath(output, sample string) string {
	if sample == "" {
		return FileName(output) + ".npy"
	}
	return FileName(output) + "/" + sample
}

// StatePath returns the path under /out of a variable. FileName keeps outputs out of its directory.
func StatePath(variable string) string {
	return contract.StateDirectory + "/" + FileName(variable) + ".npy"
}

// InSample adds the name of a sample, if it has one, to an error.
func InSample(sample string, err error) error {
	if sample == "" {
		return err
	}
	return fmt.Errorf("%s: %w", sample, err)
}
