// Package llama keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/llm].
package llama

import (
	"flag"
	"io"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/tokenizer"
)

const Signature = llm.Signature

var (
	ErrFormat = llm.ErrFormat
	ErrFull   = llm.ErrFull
)

type (
	Batch       = llm.Batch
	Choice      = llm.SamplingParams
	Config      = llm.Config
	Device      = kernel.Device
	Draw        = llm.SampleRequest
	InputDevice = llm.InputDevice
	Model       = llm.Model
	Opener      = llm.Opener
	Options     = llm.Options
	Room        = llm.BatchLimits
	Run         = llm.Chunk
)

func ConfigOf(f *gguf.File) (llm.Config, error) { return llm.ConfigOf(f) }

func Factors(f *gguf.File, c llm.Config) ([]float32, error) { return llm.RoPEFactors(f, c) }

func Generate(
	m *llm.Model, t *tokenizer.Tokenizer, prompt string, steps int, how llm.SamplingParams,
	emit func(piece string, done int) error,
) (int, error) {
	return llm.Generate(m, t, prompt, steps, how, emit)
}

func Load(dev kernel.Device, r io.Reader, size int64, steps int) (*llm.Model, error) {
	return llm.Load(dev, r, size, steps)
}

func LoadInput(dev llm.InputDevice, path string, r *io.SectionReader, steps int) (*llm.Model, error) {
	return llm.LoadInput(dev, path, r, steps)
}

func Open(dev llm.InputDevice, path string, open llm.Opener, steps int) (*llm.Model, error) {
	return llm.Open(dev, path, open, steps)
}

func OpenBatch(dev llm.InputDevice, path string, open llm.Opener, r llm.BatchLimits) (*llm.Batch, error) {
	return llm.OpenBatch(dev, path, open, r)
}

func Pages(tokens int) int { return llm.Pages(tokens) }

func ParseOptions(set *flag.FlagSet, args []string) (llm.Options, error) {
	return llm.ParseOptions(set, args)
}

func PartPath(path string, part int) string { return llm.PartPath(path, part) }

func ReadPrompts(r io.Reader) ([]string, error) { return llm.ReadPrompts(r) }
