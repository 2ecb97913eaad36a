package finetune

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/lora"
)

// readStart reads the checkpoint or the adapter from which a run starts, if it has one, and inherits its options. The
// returned function loads its weights, and must be called once the network exists.
func (r *Run) readStart(open llm.Opener, model *gguf.File) (restore func() error, _ error) {
	checkpoint, errCheckpoint := optional(open, "checkpoint")
	adapter, errAdapter := optional(open, "adapter")
	switch err := errors.Join(errCheckpoint, errAdapter); {
	case err != nil:
		return nil, err
	case checkpoint != nil:
		if adapter != nil {
			return nil, errors.New("the checkpoint has its own adapter; leave out the input adapter or the checkpoint")
		}
		return r.startFromCheckpoint(checkpoint)
	case adapter == nil:
		return func() error { return nil }, nil
	}
	a, err := readAdapter(adapter, open, model)
	if err != nil {
		return nil, err
	}
	r.fromAdapter = true
	_, err = r.options.inherit("adapter", map[string]string{"rank": fmt.Sprint(a.Rank), "alpha": fmt.Sprint(a.Alpha)})
	return func() error { return r.net.SetAdapter(a) }, err
}

// optional opens an input, and returns nil without an error if the job lacks it.
func optional(open llm.Opener, name string) (*io.SectionReader, error) {
	f, err := open(InputDir + name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return f, err
}

// readAdapter reads an adapter of finetune, or one of peft if the job has the input adapter_config.
func readAdapter(f *io.SectionReader, open llm.Opener, model *gguf.File) (*lora.Adapter, error) {
	if _, err := readCheckpoint(f); err == nil {
		return nil, errors.New("the input adapter is a checkpoint; give it as --input checkpoint=FILE")
	}
	config, err := optional(open, "adapter_config")
	if err != nil {
		return nil, err
	} else if config == nil {
		return lora.Read(f)
	}
	spec, err := arch.Read(model)
	if err != nil {
		return nil, err
	}
	return spec.AdapterLayout().ReadPEFT(f, config)
}
