package preflight

import (
	"cmp"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/imageproc"
	"idlemesh/gpu/model/llm"
	"idlemesh/mesh/client"
)

// Facts hold the metadata of a GGUF model and the resources needed to serve it.
type Facts struct {
	Family       string `json:"family"`
	Quantisation string `json:"quantisation"` // tensor type that holds the largest number of weights
	Licence      string `json:"licence"`
	Template     string `json:"template"`
	Weights      uint64 `json:"weights"`
	Memory       uint64 `json:"memory"` // device memory in bytes
	Batch        int    `json:"batch"`
	Context      int    `json:"context"`
	Cache        int    `json:"cache"`
	// ToolTemplate is the file's separate template for conversations with tools, if it has one.
	ToolTemplate string `json:"tool_template,omitempty"`
	// Images is nil unless the model takes images.
	Images *imageproc.Processor `json:"images,omitempty"`
}

// HasTools reports whether the chat template mentions tools.
func (f Facts) HasTools() bool { return strings.Contains(f.Template+f.ToolTemplate, "tools") }

// Inspect loads a model as the chat module would, and returns its facts and the paths of all its parts.
func Inspect(path string, limits llm.BatchLimits) (facts Facts, paths []string, err error) {
	return InspectAdapted(path, "", limits)
}

// InspectAdapted is like Inspect, and also applies the LoRA adapter in the given file, unless that is empty.
func InspectAdapted(path, adapter string, limits llm.BatchLimits) (facts Facts, paths []string, err error) {
	in := inputs{
		Request: &client.Request{
			Inputs: []client.Input{{Name: input, Open: func() (io.ReadCloser, error) { return os.Open(path) }}},
		},
	}
	defer in.close()
	if _, err := in.open(input); err != nil {
		return facts, nil, err
	}
	var dev countingDevice
	b, err := llm.BatchOptions{SlidingWindow: true}.Open(&dev, input, in.part, limits)
	if err == nil && adapter != "" {
		err = b.AdaptFile(adapter)
	}
	if err != nil {
		return facts, nil, err
	}
	for _, f := range in.files[1:] {
		paths = append(paths, pathOf(f))
	}
	f, err := gguf.ReadSplit(func(part int) (*io.SectionReader, error) { return in.open(llm.PartPath(input, part)) })
	if err != nil {
		return facts, nil, err
	}
	facts = Facts{
		Template: b.Tokenizer.Template, Memory: dev.rounded(), Batch: b.Room.Texts, Context: b.Room.Context,
		Cache: b.Room.Cache,
	}
	facts.ToolTemplate = b.Tokenizer.ToolTemplate
	if v := b.Vision(); v != nil {
		facts.Images = &v.Processor
	}
	facts.Family, _ = f.Values["general.architecture"].(string)
	facts.Licence, _ = f.Values["general.license"].(string)
	weights := map[gguf.Type]uint64{}
	for _, t := range f.Tensors {
		weights[t.Type] += t.Elements()
		facts.Weights += t.Elements()
	}
	facts.Quantisation = slices.MaxFunc(slices.Sorted(maps.Keys(weights)), func(a, b gguf.Type) int {
		return cmp.Compare(weights[a], weights[b])
	}).String()
	return facts, paths, nil
}
