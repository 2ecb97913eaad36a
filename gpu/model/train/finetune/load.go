package finetune

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/huggingface"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/dataset"
	"idlemesh/gpu/model/train/transformer"
)

// InputDir is the directory of a job's inputs.
const InputDir = "/in/"

// Load reads a job's inputs, tokenizes its examples, and puts the model on the device. It refuses a flag or an input
// that would have no effect. The error of open must wrap fs.ErrNotExist for a missing input.
func Load(dev llm.InputDevice, open llm.Opener, o Options) (r *Run, err error) {
	o.Beta = cmp.Or(o.Beta, defaultBeta)
	r = &Run{options: o, dev: dev}
	if err := r.readData(open); err != nil {
		return nil, err
	}
	file, err := readModel(open)
	if err != nil {
		return nil, err
	}
	restore, err := r.readStart(open, file)
	if err != nil {
		return nil, err
	}
	if err := r.splitData(); err != nil {
		return nil, err
	}
	spec, err := arch.Read(file)
	if err != nil {
		return nil, err
	}
	if r.tokenizer, err = tokenizer.FromGGUF(file, spec.Vocab); err != nil {
		return nil, err
	}
	if err := r.checkUnusedData(); err != nil {
		return nil, err
	}
	if err := r.encodeExamples(spec.Context); err != nil {
		return nil, err
	}
	if err := r.buildNetwork(file); err != nil {
		return nil, err
	}
	if err := restore(); err != nil {
		return nil, err
	}
	return r, nil
}

// readData reads the training examples, and the validation examples if the job has any.
func (r *Run) readData(open llm.Opener) (err error) {
	sum := sha256.New()
	if r.train.examples, err = readExamples(open, "data", sum); err != nil {
		return err
	}
	r.digests.Data = digest(sum)
	r.validation.examples, err = readExamples(open, "validation", io.Discard)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	r.preferences = r.train.examples[0].IsPreference()
	if v := r.validation.examples; len(v) > 0 && v[0].IsPreference() != r.preferences {
		return errors.New("only one of the inputs data and validation has preferences; give both the same kind")
	}
	if r.preferences {
		r.options.usePreferenceDefaults()
	} else if r.options.isSet("beta") {
		return errors.New("-beta has no effect, because the data has no preferences; leave it out")
	}
	return nil
}

// readExamples parses the examples in an input, and copies the input's bytes to copyTo.
func readExamples(open llm.Opener, name string, copyTo io.Writer) ([]dataset.Example, error) {
	r, err := open(InputDir + name)
	if err != nil {
		return nil, err
	}
	all, err := dataset.Read(io.TeeReader(r, copyTo))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return all, nil
}

// splitData holds some examples out for validation, unless the job has a separate input for validation.
func (r *Run) splitData() error {
	o, hasInput := r.options, r.validation.examples != nil
	wanted := int(o.Holdout * float64(len(r.train.examples)))
	if !hasInput {
		r.train.examples, r.validation.examples = holdOut(r.train.examples, o)
	}
	r.digests.Examples = len(r.train.examples)
	switch {
	case !o.isSet("holdout") || o.Holdout == 0:
	case hasInput:
		return errors.New("-holdout has no effect, because the job has the input validation; leave one of them out")
	case wanted == 0:
		return fmt.Errorf("-holdout %v is less than one example; raise it, or pass 0", o.Holdout)
	case wanted > maxHeldOut:
		return fmt.Errorf("-holdout takes at most %d examples; give more with --input validation=FILE", maxHeldOut)
	}
	if o.isSet("batch") && o.Batch > len(r.train.examples) {
		r.warnf("-batch %d exceeds the number of examples, which is %d", o.Batch, len(r.train.examples))
	}
	return nil
}

// buildNetwork puts the model on the device with a new adapter, for DPO if the data has preferences.
func (r *Run) buildNetwork(file *gguf.File) (err error) {
	o := r.options
	base := transformer.Base{
		Device: r.dev, Path: InputDir + "model", File: file, Kernels: o.Kernels, Precision: o.Precision,
		HasAdapter: r.fromAdapter,
	}
	if r.preferences {
		r.net, err = transformer.AdaptToPreferences(base, o.Length, o.Batch, o.LoRA, o.Beta)
	} else {
		r.net, err = transformer.Adapt(base, o.Length, o.Batch, o.LoRA)
	}
	if errors.Is(err, transformer.ErrMemory) {
		return fmt.Errorf("%w; use %s", err, o.Remedy())
	} else if err != nil {
		return err
	}
	return r.digests.addModel(file, r.net.Parameters())
}

func (r *Run) warnf(format string, args ...any) {
	r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...))
}

// maxHeldOut keeps validation cheap compared with training.
const maxHeldOut = 64

// holdOut sets a random sample of the examples aside. Its size is rounded down, so a tiny dataset is kept whole.
func holdOut(all []dataset.Example, o Options) (train, validation []dataset.Example) {
	n := min(int(o.Holdout*float64(len(all))), maxHeldOut)
	for i, place := range rand.New(rand.NewPCG(o.LoRA.Seed, 1<<63)).Perm(len(all)) {
		if place < n {
			validation = append(validation, all[i])
		} else {
			train = append(train, all[i])
		}
	}
	return train, validation
}

// huggingFaceInputs maps the files of a Hugging Face model to the names of their job inputs.
var huggingFaceInputs = map[string]string{
	"config.json": "config", "tokenizer.json": "tokenizer", "tokenizer_config.json": "tokenizer_config",
	"chat_template.jinja": "chat_template",
}

func readModel(open llm.Opener) (*gguf.File, error) {
	first, err := open(InputDir + "model")
	if err != nil {
		return nil, err
	}
	var magic [4]byte
	if _, err := first.ReadAt(magic[:], 0); err != nil || gguf.Is(magic[:]) {
		return gguf.ReadSplit(func(part int) (*io.SectionReader, error) {
			return open(llm.PartPath(InputDir+"model", part))
		})
	}
	m, err := huggingface.Inspect(func(name string) ([]byte, error) {
		if huggingFaceInputs[name] == "" {
			return nil, fs.ErrNotExist
		}
		r, err := open(InputDir + huggingFaceInputs[name])
		if errors.Is(err, fs.ErrNotExist) && (name == "config.json" || name == "tokenizer.json") {
			err = errors.New("a model that is not GGUF needs --input config=config.json " +
				"and --input tokenizer=tokenizer.json")
		}
		if err != nil {
			return nil, err
		}
		return io.ReadAll(io.LimitReader(r, huggingface.MaxFileSize+1))
	})
	if err != nil {
		return nil, err
	}
	return m.Open(func(string) (*io.SectionReader, error) { return first, nil })
}
