// Package pipeline runs embedding models, rerankers, Whisper, image models and ONNX graphs from their files.
//
// Open finds a model's task, and builds the ONNX graph of an architecture that comes as safetensors. An Engine then
// answers the calls of meshctl serve. All files may be untrusted. Neither a Model nor an Engine is safe for concurrent
// use.
package pipeline

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/hftokenizer"
	"idlemesh/gpu/model/huggingface"
	"idlemesh/gpu/model/internal/bert"
	"idlemesh/gpu/model/internal/imagegen"
	"idlemesh/gpu/model/internal/onnxgraph"
	"idlemesh/gpu/model/internal/whisper"
	"idlemesh/gpu/model/onnx"
)

// A Task is what a model does.
type Task string

// These are the tasks. Embedding models and rerankers also answer requests for the tensors of their graphs.
const (
	Embedding     Task = "embedding"
	Rerank        Task = "rerank"
	Transcription Task = "transcription"
	Tensors       Task = "tensors"
	Images        Task = "image"
)

// Whisper takes windows of up to Window samples, of which SampleRate make a second.
const (
	SampleRate = whisper.SampleRate
	Window     = whisper.Window
)

// Families returns the values of model_type that run from safetensors.
func Families() []string { return append(bert.Families(), "whisper") }

// Options select a model among the files of a repository, and override its settings.
type Options struct {
	// Graph is the name of an ONNX file. Empty means the repository's safetensors.
	Graph string `json:"graph,omitempty"`
	// Pooling is one of Poolings. Empty means the repository's own, or the mean if it names none.
	Pooling string `json:"pooling,omitempty"`
	// MaxTokens lowers the model's limit on the length of a text. Zero keeps it.
	MaxTokens int `json:"max_tokens,omitempty"`
}

// A Spec describes a model to its clients. Its JSON field names are also a stored format.
type Spec struct {
	Task Task `json:"task"`
	// Options holds the settings in effect, with which Open gives the same model again.
	Options
	// NoTexts says why an exported encoder takes only tensors, if its tokenizer or pooling is not supported.
	NoTexts string `json:"no_texts,omitempty"`
	// Normalize reports whether embeddings have unit length.
	Normalize bool         `json:"normalize,omitempty"`
	Inputs    []TensorInfo `json:"inputs,omitempty"`
	Outputs   []TensorInfo `json:"outputs,omitempty"`
	// Image is set if the task is Images.
	Image *ImageSpec `json:"image,omitempty"`
}

// A TensorInfo declares an input or an output of a graph.
type TensorInfo struct {
	Name string        `json:"name"`
	Type onnx.DataType `json:"type"`
	// Shape has -1 for a dynamic dimension, and is nil if the rank is unknown.
	Shape []int `json:"shape"`
}

// An Opener opens a file by its slash-separated path in a repository, or returns an error that wraps fs.ErrNotExist.
// The file must stay readable while the model is in use.
type Opener func(name string) (onnx.File, error)

// read returns a file other than weights.
func (open Opener) read(name string) ([]byte, error) {
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	if f.Size() > huggingface.MaxFileSize {
		return nil, fmt.Errorf("%s exceeds the limit of %d MiB", name, huggingface.MaxFileSize>>20)
	}
	b := make([]byte, f.Size())
	_, err = io.ReadFull(io.NewSectionReader(f, 0, f.Size()), b)
	return b, err
}

// decode reads a JSON file into v, if the file exists.
func (open Opener) decode(name string, v any) error {
	b, err := open.read(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func (open Opener) tokenizer() (*hftokenizer.Tokenizer, error) {
	f, err := open("tokenizer.json")
	if err != nil {
		return nil, err
	}
	return hftokenizer.Read(io.NewSectionReader(f, 0, f.Size()))
}

// builder opens the safetensors files, and returns an empty graph over them.
func (open Opener) builder() (*onnxgraph.Builder, error) {
	names, err := huggingface.ShardNames(open.read)
	if err != nil {
		return nil, err
	}
	b := &onnxgraph.Builder{Checkpoint: &onnxgraph.Checkpoint{}}
	for _, name := range names {
		f, err := open(name)
		if err != nil {
			return nil, err
		}
		if err := b.Add(f); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return b, nil
}

// A Config holds the fields of config.json that all architectures share.
type Config struct {
	Family    string            `json:"model_type"`
	Classes   []string          `json:"architectures"`
	Labels    map[string]string `json:"id2label"`
	Positions int               `json:"max_position_embeddings"`
}

// ReadConfig returns the zero Config if the repository has no config.json.
func ReadConfig(open Opener) (c Config, err error) {
	err = open.decode("config.json", &c)
	return c, err
}

// Supported reports whether the model is of one of the Families.
func (c Config) Supported() bool { return slices.Contains(Families(), c.Family) }

// Generates reports whether the model is a causal language model.
func (c Config) Generates() bool {
	return c.hasClass("ForCausalLM") || c.hasClass("LMHeadModel") || slices.ContainsFunc(
		[]string{"Idefics3", "SmolVLM", "Gemma3", "Gemma4", "Qwen3_5", "Qwen3_5Moe"},
		func(family string) bool { return c.hasClass(family + "ForConditionalGeneration") })
}

func (c Config) hasClass(suffix string) bool {
	return len(c.Classes) > 0 && strings.HasSuffix(c.Classes[0], suffix)
}

// A Model is a supported model that is not on a device yet.
type Model struct {
	Spec
	// Family is the model_type of config.json, the class of an export from PyTorch, or else "onnx".
	Family string
	// Format is the element type of the safetensors, the precision of an export, or else "onnx".
	Format string
	// Weights is the number of parameters in the safetensors, or zero for an ONNX file.
	Weights uint64
	// Backend names the kind of device for NewEngine, as guest.GPUBackend does. It changes no result.
	Backend string

	graph   *onnx.Model // nil for Whisper
	text    *textEncoder
	whisper *whisper.Model
	images  *imagegen.Model

	precision kernel.Precision
}

// Open checks a model and builds its graph. It opens the weights last, so an Opener that downloads files on demand
// fetches none for an unsupported architecture.
func Open(open Opener, o Options) (*Model, error) {
	m := &Model{Task: Tensors, Options: o, Family: "onnx", Format: "onnx"}
	load := m.openSafetensors
	if o.Graph != "" {
		load = m.openONNX
	}
	if err := load(open); err != nil {
		return nil, err
	}
	if o.Pooling != "" && m.Task != Embedding {
		return nil, fmt.Errorf("only an embedding model has a pooling, but this model's task is %s", m.Task)
	}
	if m.graph != nil && m.images == nil {
		m.Inputs, m.Outputs = infos(m.graph.Inputs), infos(m.graph.Outputs)
	}
	if m.text == nil {
		m.MaxTokens = 0
	}
	return m, nil
}

func infos(values []onnx.Info) (list []TensorInfo) {
	for _, v := range values {
		list = append(list, TensorInfo{v.Name, v.Type, v.Shape})
	}
	return list
}

func (m *Model) openSafetensors(open Opener) error {
	c, err := ReadConfig(open)
	m.Family = c.Family
	switch {
	case err != nil:
		return err
	case c.Family == "whisper":
		return m.openWhisper(open)
	case c.Supported():
		return m.openBERT(open, c)
	}
	return fmt.Errorf("model_type is %.80q, want one of %s", c.Family, strings.Join(Families(), ", "))
}

func (m *Model) openWhisper(open Opener) error {
	config, errConfig := open.read("config.json")
	generation, err := open.read("generation_config.json")
	if err := cmp.Or(errConfig, err); err != nil {
		return err
	}
	c, err := whisper.ParseConfig(config, generation)
	if err != nil {
		return err
	}
	t, err := open.tokenizer()
	if err != nil {
		return err
	}
	b, err := open.builder()
	if err != nil {
		return err
	}
	m.whisper, err = whisper.New(b, c, t)
	m.Task, m.Format, m.Weights = Transcription, b.Type.String(), b.Elements()
	return err
}

func (m *Model) openBERT(open Opener, common Config) error {
	config, err := open.read("config.json")
	if err != nil {
		return err
	}
	c, err := bert.ParseConfig(config)
	if err != nil {
		return fmt.Errorf("config.json: %w", err)
	}
	s, err := readSentenceConfig(open, common)
	if err != nil {
		return err
	}
	if s.task != Tensors {
		if err := m.openText(open, s, c.MaxTokens()); err != nil {
			return err
		}
	}
	b, err := open.builder()
	if err != nil {
		return err
	}
	bert.Build(b, c, s.task != Embedding)
	m.graph, err = b.Model()
	m.Format, m.Weights = b.Type.String(), b.Elements()
	return err
}

// openONNX loads a graph. If it is a text encoder with its tokenizer beside it, the model also takes texts. Only
// then are other files opened, because an unrelated config.json would be uploaded with the model.
func (m *Model) openONNX(open Opener) error {
	f, err := open(m.Graph)
	if err != nil {
		return err
	}
	m.graph, err = onnx.Load(f, func(location string) (onnx.File, error) {
		return open(path.Join(path.Dir(m.Graph), location))
	})
	switch {
	case err != nil:
		return err
	case len(m.graph.Missing) > 0:
		return fmt.Errorf("unsupported operators: %.1000s", strings.Join(m.graph.Missing, ", "))
	case !m.graph.IsScripted() && slices.ContainsFunc(slices.Concat(m.graph.Inputs, m.graph.Outputs), isNotTensor):
		return errors.New("an input or output is not a tensor of numbers or booleans")
	}
	if err := m.openExport(open); err != nil || !takesTokens(m.graph) {
		return err
	}
	if _, err := open("tokenizer.json"); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	plain := *m
	if err := m.openExportedText(open); err != nil {
		*m = plain
		m.NoTexts = fmt.Sprintf("%.500v", err)
	}
	return nil
}

func (m *Model) openExportedText(open Opener) error {
	c, err := ReadConfig(open)
	m.Family = cmp.Or(c.Family, m.Family)
	if err != nil || c.Generates() {
		return err
	}
	s, err := readSentenceConfig(open, c)
	if err != nil || textOutput(m.graph, s.task) < 0 {
		return err
	}
	return m.openText(open, s, positionsOf(c))
}

func isNotTensor(i onnx.Info) bool { return i.Type.Size() == 0 }

// positionsOf returns the longest sequence of an exported model, or zero if its config does not say.
func positionsOf(c Config) int {
	if slices.Contains([]string{"roberta", "xlm-roberta", "camembert", "mpnet"}, c.Family) {
		return c.Positions - 2 // These families count positions from 2.
	}
	return c.Positions
}
