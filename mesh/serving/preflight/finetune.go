package preflight

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"idlemesh/gpu/model/train/finetune"
	"idlemesh/mesh/client"
)

// These are the finetune.Signature of older modules, which accept fewer inputs. The first two allocate other buffers.
const (
	reader1 = "finetune, reader 1 of models and datasets"
	reader2 = "finetune, reader 2 of models and datasets"
	reader3 = "finetune, reader 3 of models and datasets"
)

func isFinetune(r *client.Request) bool {
	return slices.ContainsFunc([]string{finetune.Signature, reader3, reader2, reader1},
		func(signature string) bool { return hasSignature(r, signature) })
}

// examineFinetune implements Examine for a fine-tuning job. Besides the model, it checks the dataset, and the
// checkpoint or the adapter.
func (report *Report) examineFinetune(r *client.Request) error {
	in := inputs{Request: r}
	defer in.close()
	args, isCurrent := r.Args, hasSignature(r, finetune.Signature)
	if !isCurrent {
		args = append([]string{"-length=256"}, args...) // Such a module has one default for all data.
		if in.find("adapter") >= 0 || in.find("checkpoint") >= 0 {
			return errors.New("this older finetune takes no adapter or checkpoint; submit the bundled one")
		}
	}
	options, err := finetune.ParseOptions(quietFlags(), args)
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
		if isCurrent {
			reserveOutputs(r, estimateOutputs(r, options))
		}
		return nil
	case err != nil:
		return err
	case isCurrent:
		report.Warnings = append(run.Warnings, unusedInputs(r, loader.opened...)...)
		report.Remedy = run.Options().Remedy()
		adapters, checkpoint := run.OutputBytes()
		reserveOutputs(r, adapters+checkpoint)
	case !hasSignature(r, reader3):
		now, older := run.ScratchBytes()
		if hasSignature(r, reader2) {
			older = run.Reader2ScratchBytes()
		}
		dev.bytes += older - now
	}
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
