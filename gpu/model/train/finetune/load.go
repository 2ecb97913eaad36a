package finetune

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/huggingface"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/dataset"
	"idlemesh/gpu/model/train/transformer"
)

// InputDir is the directory of a job's inputs.
const InputDir = "/in/"

// Load reads a job's inputs and puts the model on the device. It does not run the model's chat template, so it is
// safe outside a job. The error of open must wrap fs.ErrNotExist for a missing input.
func Load(dev llm.InputDevice, open llm.Opener, o Options) (r *Run, err error) {
	if _, err := open(InputDir + "adapter"); err == nil {
		return nil, errors.New("the job has the input adapter, but training always starts a new one; " +
			"leave it out, or name a model that has no adapter")
	}
	r = &Run{options: o}
	if r.train.examples, err = readExamples(open, "data"); err != nil {
		return nil, err
	}
	if r.validation.examples, err = readExamples(open, "validation"); errors.Is(err, fs.ErrNotExist) {
		r.train.examples, r.validation.examples = holdOut(r.train.examples, o)
	} else if err != nil {
		return nil, err
	}
	r.preferences = r.train.examples[0].IsPreference()
	if v := r.validation.examples; len(v) > 0 && v[0].IsPreference() != r.preferences {
		return nil, errors.New("only one of the inputs data and validation has preferences; give both the same kind")
	}
	file, err := readModel(open)
	if err != nil {
		return nil, err
	}
	base := transformer.Base{Device: dev, Path: InputDir + "model", File: file, Kernels: o.Kernels, Precision: o.Precision}
	if r.preferences {
		r.net, err = transformer.AdaptToPreferences(base, o.Length, o.Batch, o.LoRA, cmp.Or(o.Beta, defaultBeta))
	} else {
		r.net, err = transformer.Adapt(base, o.Length, o.Batch, o.LoRA)
	}
	if errors.Is(err, transformer.ErrMemory) {
		return nil, fmt.Errorf("%w; use %s", err, o.Remedy())
	} else if err != nil {
		return nil, err
	}
	r.tokenizer, err = tokenizer.FromGGUF(file, r.net.Vocab)
	return r, err
}

func readExamples(open llm.Opener, name string) ([]dataset.Example, error) {
	r, err := open(InputDir + name)
	if err != nil {
		return nil, err
	}
	all, err := dataset.Read(r)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return all, nil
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
