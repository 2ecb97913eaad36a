package finetune

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"maps"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/safetensors"
	"idlemesh/gpu/model/train/weights"
)

// CheckpointName is the output from which another run continues. It has one flat tensor for each buffer of Run.State.
const CheckpointName = "checkpoint.safetensors"

const checkpointFormat = 1

// A savedRun is the JSON under the key "finetune" of a checkpoint's metadata.
type savedRun struct {
	Format      int               `json:"format"`
	Steps       int               `json:"steps"`
	Flags       map[string]string `json:"flags"`
	Preferences bool              `json:"preferences"`
	FromAdapter bool              `json:"from_adapter"`
	inputDigests
}

// inputDigests let a continued run notice that its inputs have changed.
type inputDigests struct {
	Data     string `json:"data"`
	Examples int    `json:"examples"` // that are not held out
	Layout   string `json:"layout"`   // of the names and shapes of the parameters
	Norm     string `json:"norm"`     // of the model's final norm, which is small and survives quantisation
	// Types covers the types of the model's embedding and quantised tensors. A checkpoint need not have it.
	Types string `json:"types,omitempty"`
}

func digest(h hash.Hash) string { return fmt.Sprintf("%.16x", h.Sum(nil)) }

// addModel sets the digests that identify the base model, Layout, Norm and Types.
func (d *inputDigests) addModel(model *gguf.File, parameters []weights.Tensor) error {
	layout, norm := sha256.New(), sha256.New()
	for _, t := range parameters {
		fmt.Fprintln(layout, t.Name, t.In, t.Out)
	}
	err := model.Stream(model.Tensors["output_norm.weight"], kernel.F32, func(_ uint64, p []byte) error {
		norm.Write(p)
		return nil
	})
	types := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(model.Tensors)) {
		// Converting a model widens its small tensors without changing them, so one matrix stands for all floats.
		t := model.Tensors[name].Type
		if name == "token_embd.weight" || t != gguf.F32 && t != gguf.F16 && t != gguf.BF16 {
			fmt.Fprintln(types, name, uint32(t))
		}
	}
	d.Layout, d.Norm, d.Types = digest(layout), digest(norm), digest(types)
	return err
}

// State returns the device buffers whose bytes follow the header of a checkpoint.
func (r *Run) State() []weights.Region { return r.net.State() }

// WriteCheckpointHeader writes a checkpoint without the bytes of State.
func (r *Run) WriteCheckpointHeader(w io.Writer) error {
	saved := savedRun{checkpointFormat, r.Done(), map[string]string{}, r.preferences, r.fromAdapter, r.digests}
	for _, f := range r.options.lasting() {
		saved.Flags[f.Name] = f.Value.String()
	}
	text, err := json.Marshal(saved)
	if err != nil {
		return err
	}
	tensors, offset := map[string]safetensors.Tensor{}, uint64(0)
	for _, region := range r.State() {
		tensors[region.Name] = safetensors.Tensor{
			DType: "F32", Shape: []uint64{region.Bytes / 4}, Offsets: [2]uint64{offset, offset + region.Bytes},
		}
		offset += region.Bytes
	}
	return safetensors.WriteHeader(w, map[string]string{"finetune": string(text)}, tensors)
}

// WriteCheckpoint writes what the input checkpoint of a later run needs to continue as this one would.
func (r *Run) WriteCheckpoint(w io.Writer) error {
	if err := r.WriteCheckpointHeader(w); err != nil {
		return err
	}
	return r.eachChunk(func(region weights.Region, offset uint64, chunk []byte) error {
		err := r.dev.Read(region.Buffer, offset, chunk)
		if err == nil {
			_, err = w.Write(chunk)
		}
		return err
	})
}

// eachChunk divides State into chunks, because it may exceed the module's memory. The callback gets a scratch buffer.
func (r *Run) eachChunk(move func(region weights.Region, offset uint64, chunk []byte) error) error {
	const size = 1 << 20
	chunk := make([]byte, size)
	for _, region := range r.State() {
		for offset := uint64(0); offset < region.Bytes; offset += size {
			if err := move(region, offset, chunk[:min(size, region.Bytes-offset)]); err != nil {
				return err
			}
		}
	}
	return nil
}

type checkpoint struct {
	savedRun
	header *safetensors.Header
	file   io.ReaderAt
}

// readCheckpoint reads a checkpoint's header and the description of its run, but not its tensors.
func readCheckpoint(f *io.SectionReader) (c checkpoint, err error) {
	var metadata struct{ Finetune string }
	c.file = f
	c.header, err = safetensors.ReadHeader(f, uint64(f.Size()))
	if err != nil || json.Unmarshal(c.header.Metadata, &metadata) != nil ||
		json.Unmarshal([]byte(metadata.Finetune), &c.savedRun) != nil || c.Steps < 0 || c.Steps > math.MaxInt32 {
		return c, errors.New("the input checkpoint is not the " + CheckpointName + " of finetune; " +
			"to start from an adapter, give it as --input adapter=FILE")
	}
	if c.Format != checkpointFormat {
		return c, fmt.Errorf("the checkpoint has format %d, which this release cannot read; upgrade meshctl", c.Format)
	}
	return c, nil
}

// startFromCheckpoint implements readStart for a run that continues a checkpoint.
func (r *Run) startFromCheckpoint(f *io.SectionReader) (restore func() error, _ error) {
	c, err := readCheckpoint(f)
	if err != nil {
		return nil, err
	}
	if c.Preferences != r.preferences {
		return nil, errors.New("only one of the checkpoint's data and this data has preferences; " +
			"start from that run's adapter instead, with --input adapter=FILE")
	}
	warnings, err := r.options.inherit("checkpoint", c.Flags)
	r.Warnings = append(r.Warnings, warnings...)
	r.fromAdapter = c.FromAdapter
	r.isContinued = true
	return func() error { return r.restore(c) }, err
}

// restore copies a checkpoint's tensors to the device, and continues its count of steps. It fails if the model or
// the data has changed.
func (r *Run) restore(c checkpoint) error {
	if c.Layout != r.digests.Layout {
		return errors.New("the checkpoint is for a model of another shape; give the model that it was trained on")
	}
	const instead = "or start from that run's adapter, with --input adapter=FILE"
	if c.Norm != r.digests.Norm || c.Types != "" && c.Types != r.digests.Types {
		return errors.New("the model has other weights or another quantisation than the checkpoint was trained on; " +
			"give that model, " + instead)
	}
	if c.Data != r.digests.Data || c.Examples != r.digests.Examples {
		return errors.New("the data or its held-out part differs from the checkpoint's; give the same, " + instead)
	}
	r.Earlier, r.net.Steps = c.Steps, c.Steps
	return r.eachChunk(func(region weights.Region, offset uint64, chunk []byte) error {
		t, err := c.header.Tensor(region.Name)
		if err != nil || t.DType != "F32" || t.Offsets[1]-t.Offsets[0] != region.Bytes {
			return fmt.Errorf("the checkpoint's tensor %q is incomplete; get the file again with meshctl job result",
				region.Name)
		}
		if n, err := c.file.ReadAt(chunk, int64(c.header.DataStart+t.Offsets[0]+offset)); n < len(chunk) {
			return fmt.Errorf("checkpoint: %w", err)
		}
		return r.dev.Write(region.Buffer, offset, chunk)
	})
}
