package preflight

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"idlemesh/gpu/model/train/finetune"
	"idlemesh/mesh/client"
)

func isFinetune(r *client.Request) bool { return hasSignature(r, finetune.Signature) }

// examineFinetune implements Examine for a fine-tuning job. Besides the model, it checks the dataset, and the
// checkpoint or the adapter.
func (report *Report) examineFinetune(r *client.Request) error {
	in := inputs{Request: r}
	defer in.close()
	options, err := finetune.ParseOptions(quietFlags(), r.Args)
	if err != nil {
		return nil // The module itself reports invalid arguments.
	}
	err = in.refuseDirectories("data", "validation", "checkpoint", "adapter", "adapter_config", "config", "tokenizer")
	if err != nil || in.find(input) < 0 {
		return err
	}
	var dev countingDevice
	loader := finetuneLoader{inputs: &in}
	run, err := finetune.Load(&dev, loader.openPath, options)
	switch {
	case loader.unreadable != "":
		report.Warnings = []string{"the input " + loader.unreadable + " is not a file on this machine, " +
			"so only the job checks its inputs and flags, and a large model needs --min-vram"}
		reserveOutputs(r, estimateOutputs(r, options))
		return nil
	case err != nil:
		return err
	}
	if unused := unusedInputs(r, loader.opened...); len(unused) > 0 {
		return errors.New(unused[0])
	}
	report.Warnings = run.Warnings
	report.Remedy = run.Options().Remedy()
	adapters, checkpoint := run.OutputBytes()
	reserveOutputs(r, adapters+checkpoint)
	report.Memory = dev.rounded()
	return nil
}

// reserveOutputs raises a job's limit on outputs to hold its tensors. The job would otherwise fail after its last step.
func reserveOutputs(r *client.Request, tensorBytes uint64) {
	const defaultLimit, headersAndLosses = 1 << 30, 64 << 20
	if need := tensorBytes + headersAndLosses; need > cmp.Or(r.Limits.Output, defaultLimit) {
		r.Limits.Output = need
	}
}

// estimateOutputs returns the bytes of the tensors that a job writes if some of its inputs are on the mesh. It returns
// zero for a new adapter of a model that is on the mesh.
func estimateOutputs(r *client.Request, options finetune.Options) uint64 {
	// A checkpoint has the size of three or four adapters, and the outputs have two more.
	const leastInCheckpoint, besideCheckpoint, mostInOutputs = 3, 2, 6
	in := inputs{Request: r}
	defer in.close()
	if size := in.size("checkpoint"); size > 0 {
		return size + besideCheckpoint*size/leastInCheckpoint
	}
	loader := finetuneLoader{inputs: &in}
	run, err := finetune.Load(new(countingDevice), func(path string) (*io.SectionReader, error) {
		if path != finetune.InputDir+"data" && path != finetune.InputDir+"validation" {
			return loader.openPath(path)
		}
		example := strings.NewReader(`{"prompt":"a","chosen":"b","rejected":"c"}`) // Preferences have the most state.
		return io.NewSectionReader(example, 0, example.Size()), nil
	}, options)
	if err != nil {
		return mostInOutputs * in.size("adapter")
	}
	adapters, checkpoint := run.OutputBytes()
	return adapters + checkpoint
}

// The size method returns the bytes of a file on this machine or on the mesh, or zero if the job lacks it.
func (in *inputs) size(name string) uint64 {
	if i := in.find(name); i >= 0 && in.Inputs[i].Stored != nil {
		return in.Inputs[i].Stored.Blob.Size
	}
	f, err := in.open(name)
	if err != nil {
		return 0
	}
	return uint64(f.Size())
}

// A finetuneLoader opens the inputs of a request for finetune.Load.
type finetuneLoader struct {
	*inputs
	opened     []string
	unreadable string // an input that is on the mesh, such as the output of another job
}

// openPath opens the input that the module would find at a path. It records which inputs were opened, and which one
// could not be read on this machine.
func (l *finetuneLoader) openPath(path string) (f *io.SectionReader, err error) {
	name := strings.TrimPrefix(path, finetune.InputDir)
	if len(l.files) == 0 { // The model must be the first open file.
		if _, err := l.open(input); err != nil {
			l.unreadable = input
			return nil, err
		}
	}
	l.opened = append(l.opened, name)
	if strings.HasPrefix(name, input) {
		return l.part(name)
	}
	if l.find(name) < 0 {
		return nil, fmt.Errorf("%w: add it with --input %s=FILE", fs.ErrNotExist, name)
	}
	if f, err = l.open(name); err != nil {
		l.unreadable = name
	}
	return f, err
}
