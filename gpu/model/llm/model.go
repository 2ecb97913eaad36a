// Package llm runs decoder-only language models on a device.
//
// It loads GGUF files of Llama and its relatives, which docs/reference/models.md lists, and llama2.c
// checkpoints of versions 0 to 2. Weights and the KV cache stay on the device. A Model generates one sequence, and a
// Batch generates many over a paged KV cache. Neither is safe for concurrent use.
package llm

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/decoder"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/tokenizer"
)

// ErrFormat is wrapped by errors about invalid or unsupported model files.
var ErrFormat = gguf.ErrFormat

// A Config holds the hyperparameters of a model, such as Dim, Layers, Heads, Vocab and Context.
type Config arch.Config

// ConfigOf returns the hyperparameters of a GGUF model. It rejects a model that needs features beyond those that Config
// and RoPEFactors can express.
func ConfigOf(f *gguf.File) (Config, error) {
	s, err := arch.Read(f)
	if err != nil {
		return Config{}, err
	}
	if !s.IsLlama() {
		err = fmt.Errorf("model: %w: this %s model differs from Llama in more than its sizes; use a dense llama, "+
			"qwen2 or qwen3 model without RoPE scaling or a sliding window", ErrFormat, f.Values["general.architecture"])
	}
	return Config(s.Config), err
}

// RoPEFactors returns the divisors of a model's RoPE frequencies, or nil if it has none.
func RoPEFactors(f *gguf.File, c Config) ([]float32, error) {
	s := arch.Llama(arch.Config(c))
	err := s.ReadRoPEFactors(f, 0)
	return s.GlobalRoPE.Factors, err
}

// InterleavedHead returns the size of a head if RoPE pairs adjacent elements, and zero otherwise. See lora.Layout.
func (c Config) InterleavedHead() int {
	s := arch.Spec{Config: arch.Config(c)}
	return s.AdapterLayout().InterleavedHead
}

// qDim returns the width of the queries of one token.
func (c Config) qDim() int { return c.Head * c.Heads }

// kvDim returns the width of the keys, or the values, of one token.
func (c Config) kvDim() int { return c.Head * c.KVHeads }

// contextFor returns the context length for a run that is limited to the given number of tokens. A limit of zero
// means the model's full context.
func (c Config) contextFor(steps int) int {
	if steps > 0 {
		return min(steps, c.Context)
	}
	return c.Context
}

// A Model is a language model on a device, with the KV cache of one sequence.
type Model struct {
	Config
	// Tokenizer is the tokenizer stored in the model file, or nil if the file has none.
	Tokenizer *tokenizer.Tokenizer
	// Kernels is the version of the kernel table that the device accepts. From version 6 on, a decode step routes tokens
	// to their experts on the device. The results are the same.
	Kernels kernel.Version

	spec    *arch.Spec
	weights arch.Weights
	images  imageInput
	dev     kernel.Device
	buf     buffers
	ops     tensor.Recorder
	decoder *decoder.Decoder

	adapters []decoder.Adapter // indexed by Chunk.Adapter

	hasMXFP4   bool
	firstLayer int // number of the first of the layers, in a pipeline stage
	maxTokens  int // context length of one sequence
	maxBatch   int // tokens in one forward pass
	pos        int // tokens in the KV cache
	slidBy     int // tokens that have left the KV caches of the sliding layers

	decodeLists [][]kernel.Command // commands of the last single-token step, kept for reuse
	batchStep   cachedStep         // the same for a Batch
	sampled     int32              // last sampled token, which is still in buf.tokens
}

// UseKernels sets Kernels. It fails if the model needs a kernel that the version lacks.
func (m *Model) UseKernels(v kernel.Version) error {
	m.Kernels = v
	if err := m.spec.CheckKernels(v); err != nil {
		return err
	}
	if m.hasMXFP4 && !v.HasType(kernel.MXFP4) {
		return errors.New("MXFP4 weights need version 7 of the kernel table; pass guest.KernelVersion()")
	}
	return nil
}

// An InputDevice can load a buffer directly from a job input, without copying it through the module's memory.
type InputDevice interface {
	kernel.Device
	FromInput(path string, off, size uint64) (kernel.Buffer, error)
}

// An Opener opens the job input at path.
type Opener func(path string) (*io.SectionReader, error)

// Open loads the model at path, in any supported format. The steps parameter is the capacity of the KV cache in
// tokens; zero means the model's full context. Except for quantized llama2.c checkpoints, the weights go directly
// from the input to the device, where they stay cached for the tenant's next run.
func Open(dev InputDevice, path string, open Opener, steps int) (*Model, error) {
	r, err := open(path)
	if err != nil {
		return nil, err
	}
	var magic [4]byte
	if _, err := r.ReadAt(magic[:], 0); err == nil && gguf.Is(magic[:]) {
		return loadGGUF(dev, path, open, steps, 0, nil)
	}
	return loadLlama2c(dev, path, r, steps)
}

// LoadInput is like Open, but loads a single-file model from the reader r.
func LoadInput(dev InputDevice, path string, r *io.SectionReader, steps int) (*Model, error) {
	return Open(dev, path, func(part string) (*io.SectionReader, error) {
		if part != path {
			return nil, fs.ErrNotExist
		}
		return r, nil
	}, steps)
}
