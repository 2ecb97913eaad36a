// Package imagegen turns requests for images into the inputs of a pipeline that idlemesh.export has traced.
//
// The package knows no model family. An export has a script for each size and number of steps, and a request supplies
// the part of that script's data that differs between images: the guidance scale, the tokens and the noise. All files
// may be untrusted. A Model is safe for concurrent use.
package imagegen

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"idlemesh/gpu/model/hftokenizer"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/protocol"
)

// These are the files of an export besides its graph and its description.
const (
	ScriptsFile = "scripts.npy"
	DataFile    = "data.npy"
)

// maxValues limits the data of one request, without the constants.
const maxValues = 1 << 26

// A Description is the part of an export's idlemesh.json that is about images. It is a stored format.
type Description struct {
	Spec
	Texts     []Text     `json:"texts"`
	Schedules []Schedule `json:"schedules"`
}

// A Schedule is the script for some settings. Its data is the export's constants, followed by the guidance scale, the
// token IDs and the attention mask of each text, and each draw of noise.
type Schedule struct {
	Width  int `json:"width"`
	Height int `json:"height"`
	Steps  int `json:"steps"`
	// Guided says that the guidance scale exceeds 1, and Negative that the request has a negative prompt.
	Guided   bool `json:"guided"`
	Negative bool `json:"negative"`
	// Script holds the start and the length of the script in ScriptsFile.
	Script [2]int `json:"script"`
	// Texts holds indices into Description.Texts, and Noise the number of elements of each draw.
	Texts []int `json:"texts"`
	Noise []int `json:"noise"`
}

// A Key is equal for schedules that need the same memory, because they differ only in their number of steps.
type Key struct {
	Width, Height    int
	Guided, Negative bool
}

func (s *Schedule) key() Key { return Key{s.Width, s.Height, s.Guided, s.Negative} }

// A Model holds everything about an exported pipeline but its graph.
type Model struct {
	Description
	scripts    []int64
	constants  []float32
	tokenizers []*hftokenizer.Tokenizer // one for each of Texts
}

// Open reads the files that a description names, and checks that they fit it.
func Open(d Description, open func(name string) (onnx.File, error)) (*Model, error) {
	m := &Model{Description: d}
	var errScripts, errData error
	m.scripts, errScripts = readVector(open, ScriptsFile, onnx.Tensor.Int64s)
	m.constants, errData = readVector(open, DataFile, onnx.Tensor.Float32s)
	if err := cmp.Or(errScripts, errData, d.Spec.check(), m.openTokenizers(open)); err != nil {
		return nil, err
	}
	for i := range d.Schedules {
		if err := m.checkSchedule(&d.Schedules[i]); err != nil {
			return nil, fmt.Errorf("schedule %d %w", i, err)
		}
	}
	if _, err := m.schedule(m.Default()); err != nil {
		return nil, err
	}
	return m, nil
}

// readVector reads the named .npy file, and returns its elements as the given function extracts them.
func readVector[T any](
	open func(string) (onnx.File, error), name string, elements func(onnx.Tensor) ([]T, error),
) ([]T, error) {
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	t, err := onnx.ReadNPY(f.SectionReader)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return elements(t)
}

// checkSchedule returns an error unless the script and the texts that s refers to exist, and its data stays within
// maxValues.
func (m *Model) checkSchedule(s *Schedule) error {
	start, length := s.Script[0], s.Script[1]
	if min(start, length) < 0 || length > len(m.scripts)-start {
		return errors.New("has no script")
	}
	sizes := slices.Clone(s.Noise)
	for _, i := range s.Texts {
		if i < 0 || i >= len(m.Texts) {
			return errors.New("names a text that does not exist")
		}
		sizes = append(sizes, 2*m.Texts[i].Length)
	}
	total := 0
	for _, size := range sizes {
		if size < 1 || size > maxValues-total {
			return errors.New("has too much data")
		}
		total += size
	}
	return nil
}

// schedule returns the one for a request. It falls back on one that ignores the negative prompt.
func (m *Model) schedule(q protocol.ImageRequest) (*Schedule, error) {
	for _, negative := range []bool{q.NegativePrompt != "", false} {
		want := Key{q.Width, q.Height, q.Guidance > 1, negative}
		i := slices.IndexFunc(m.Schedules, func(s Schedule) bool { return s.key() == want && s.Steps == q.Steps })
		if i >= 0 {
			return &m.Schedules[i], nil
		}
	}
	return nil, fmt.Errorf("the export has no schedule for %dx%d with %d steps and a guidance of %g",
		q.Width, q.Height, q.Steps, q.Guidance)
}

// A Run is what the graph needs for one image.
type Run struct {
	Inputs []onnx.Tensor
	Key    Key
	// Tokens is the number of tokens of the texts, without padding.
	Tokens int
	// Notes says which parts of the request the run does not use.
	Notes protocol.ImageNotes
}

// Prepare returns the run for a request.
func (m *Model) Prepare(q protocol.ImageRequest) (r Run, err error) {
	if err := m.Check(q); err != nil {
		return r, err
	}
	s, err := m.schedule(q)
	if err != nil {
		return r, err
	}
	r.Key = s.key()
	r.Notes.NegativeUnused = q.NegativePrompt != "" && !s.Negative
	data := append(slices.Clone(m.constants), float32(q.Guidance))
	for _, i := range s.Texts {
		if data, err = m.appendText(data, i, q, &r); err != nil {
			return r, err
		}
	}
	noise := newGenerator(q.Seed)
	for _, count := range s.Noise {
		data = append(data, noise.normal(count)...)
	}
	script := m.scripts[s.Script[0]:][:s.Script[1]]
	r.Inputs = []onnx.Tensor{
		onnx.FromInt64(onnx.ScriptInput, []int{len(script)}, script),
		onnx.FromFloat32(onnx.DataInput, []int{len(data)}, data),
	}
	return r, nil
}

// Examples returns a request for each Key, with the default number of steps.
func (m *Model) Examples() (all []protocol.ImageRequest) {
	for _, s := range m.Schedules {
		q := m.Default()
		if s.Steps != q.Steps {
			continue
		}
		q.Width, q.Height = s.Width, s.Height
		switch {
		case m.FixedGuidance:
		case s.Guided:
			q.Guidance = 2
		default:
			q.Guidance = 1
		}
		if s.Negative {
			q.NegativePrompt = "a"
		}
		all = append(all, q)
	}
	return all
}

// Result returns the result of a run, given the graph's outputs.
func (r Run) Result(outputs []onnx.Tensor) (*protocol.ImageResult, error) {
	shape := []int{1, r.Key.Height, r.Key.Width, 3}
	if len(outputs) != 2 || outputs[0].Type != onnx.Uint8 || !slices.Equal(outputs[0].Shape, shape) ||
		outputs[1].Type != onnx.Bool || len(outputs[1].Data) != 1 {
		return nil, errors.New("the graph does not return an image of the requested size; export the pipeline again")
	}
	return &protocol.ImageResult{RGB: outputs[0].Data, Flagged: outputs[1].Data[0] != 0, Notes: r.Notes}, nil
}
