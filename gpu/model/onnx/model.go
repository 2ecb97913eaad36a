// Package onnx runs ONNX models.
//
// Load reads a model's graph and leaves its weights in the file. NewSession folds constants and fuses operators, and
// Session.Run then computes outputs as often as needed. The package compiles for wasip1, where the device is
// guest.Device.
//
// Model files are untrusted: a malformed one gives an error, within a bounded amount of memory. A Model is safe for
// concurrent use, and a Session is not.
package onnx

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/internal/runner/graph"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/internal/runner/ops"
	"idlemesh/gpu/internal/runner/proto"
)

// A File holds a model or its external data. It must stay readable while the model's sessions are in use.
type File struct {
	*io.SectionReader
	// Path is the file's path under /in. A device with a FromInput method loads weights from there by itself.
	Path string
}

// An Info declares an input or an output of a model.
type Info struct {
	Name string
	Type DataType // zero if the model does not declare a tensor type
	// Shape has -1 for a dynamic dimension, and is nil if the rank is unknown.
	Shape []int
	// Symbols holds the names of the dynamic dimensions, such as "batch_size", and "" for the others.
	Symbols []string
}

// String formats the type and the shape, as in "int64[batch_size,128]".
func (i Info) String() string {
	if i.Shape == nil {
		return i.Type.String()
	}
	dims := make([]string, len(i.Shape))
	for axis, d := range i.Shape {
		switch {
		case d >= 0:
			dims[axis] = strconv.Itoa(d)
		case axis < len(i.Symbols) && i.Symbols[axis] != "":
			dims[axis] = i.Symbols[axis]
		default:
			dims[axis] = "?"
		}
	}
	return fmt.Sprintf("%v[%s]", i.Type, strings.Join(dims, ","))
}

// A Model is a parsed ONNX file. Its fields must not be modified.
type Model struct {
	Inputs, Outputs []Info
	// Missing lists the operators that the model uses and the runner lacks. Such a model cannot have a session.
	Missing []string

	source     ops.Source
	inputTypes []array.Type // in which the graph reads the inputs
	locations  []string     // sorted; the first is empty and stands for the model file
	files      []File       // one for each location
}

// Load reads a model. It calls external once for each file of external data, in lexical order, with a path that is
// relative to the model's directory and does not leave it. The function may be nil if there are no such files.
func Load(file File, external func(location string) (File, error)) (*Model, error) {
	p, err := proto.ReadModel(file, file.Size())
	if err != nil {
		return nil, fmt.Errorf("invalid ONNX model: %w", err)
	}
	if err := contract.CheckVersions(p.Versions); err != nil {
		return nil, err
	}
	g, vars, inputs, err := graph.Build(p.Graph)
	if err == nil {
		err = ops.CheckSchemas(g)
	}
	if err != nil {
		return nil, fmt.Errorf("invalid ONNX model: %w", err)
	}
	m := &Model{Inputs: infos(inputs), Outputs: infos(p.Graph.Outputs), Missing: ops.Missing(g), files: []File{file}}
	for _, input := range inputs {
		m.inputTypes = append(m.inputTypes, input.Type)
	}
	m.source = ops.Source{Graph: g, Vars: vars, Opset: p.Opset, Weight: m.weight}
	if err := m.openExternal(p.External, external); err != nil {
		return nil, err
	}
	return m, nil
}

func infos(values []proto.ValueInfo) []Info {
	list := make([]Info, len(values))
	for i, v := range values {
		list[i] = Info{Name: v.Name, Type: external(v.Type)}
		if v.Shape != nil {
			list[i].Shape = []int{}
		}
		for _, d := range v.Shape {
			list[i].Shape, list[i].Symbols = append(list[i].Shape, d.Size), append(list[i].Symbols, d.Name)
		}
	}
	return list
}

func (m *Model) openExternal(tensors []*proto.Tensor, open func(string) (File, error)) error {
	m.locations = []string{""}
	for _, t := range tensors {
		m.locations = append(m.locations, t.File)
	}
	slices.Sort(m.locations)
	m.locations = slices.Compact(m.locations)
	for _, location := range m.locations[1:] {
		if open == nil {
			return fmt.Errorf("the model needs the external data %q", location)
		}
		f, err := open(location)
		if err != nil {
			return fmt.Errorf("external data %q: %w", location, err)
		}
		m.files = append(m.files, f)
	}
	for _, t := range tensors {
		if size := m.file(t).Size(); t.Offset+t.Size() > size {
			return fmt.Errorf("external data %q is truncated: it has %d bytes, but tensor %q ends at %d",
				t.File, size, t.Name, t.Offset+t.Size())
		}
	}
	return nil
}

func (m *Model) file(t *proto.Tensor) File {
	i, _ := slices.BinarySearch(m.locations, t.File)
	return m.files[i]
}

func (m *Model) weight(t *proto.Tensor) machine.Weight {
	f := m.file(t)
	return machine.Weight{Tensor: t, File: f, Path: f.Path}
}

func (m *Model) checkOperators() error {
	if len(m.Missing) > 0 {
		return fmt.Errorf("unsupported operators: %s", strings.Join(m.Missing, ", "))
	}
	return nil
}

// Operators returns the sorted names of the runner's operators. Outside ONNX's own domain, a name has its domain and a
// dot in front.
func Operators() []string { return ops.Names() }

// NeedsArrayKernels reports whether the model computes with float64, as only a graph from PyTorch does.
func (m *Model) NeedsArrayKernels() bool { return ops.UsesFloat64(m.source.Graph) }

// AsksForHalf reports whether the model has nodes to which Target.Autocast applies.
func (m *Model) AsksForHalf() bool { return ops.AsksForHalf(m.source.Graph) }

// HasState reports whether each run depends on the earlier ones through the model's variables, as in training.
func (m *Model) HasState() bool { return !m.IsScripted() && ops.HasState(m.source.Graph) }

// Check compares the names, types and shapes of inputs with the model's declarations, without looking at their data.
// The error joins one error for the missing operators and one for each input that does not fit.
func (m *Model) Check(inputs ...Tensor) error {
	errs := []error{m.checkOperators()}
	for i, t := range inputs {
		at := slices.IndexFunc(m.Inputs, func(want Info) bool { return want.Name == t.Name })
		switch {
		case at < 0:
			errs = append(errs, fmt.Errorf("the model has no input %q", t.Name))
		case find(inputs, t.Name) < i:
			errs = append(errs, fmt.Errorf("input %q is given twice", t.Name))
		case !m.Inputs[at].admits(t):
			errs = append(errs, fmt.Errorf("input %q is %v, but the model takes %v", t.Name, t.info(), m.Inputs[at]))
		}
	}
	for _, want := range m.Inputs {
		if find(inputs, want.Name) < 0 {
			errs = append(errs, fmt.Errorf("input %q is missing; the model takes %v", want.Name, want))
		}
	}
	return errors.Join(errs...)
}

func find(tensors []Tensor, name string) int {
	return slices.IndexFunc(tensors, func(t Tensor) bool { return t.Name == name })
}

// admits does not require dimensions with the same symbol to be equal, because exporters reuse symbols carelessly.
func (i Info) admits(t Tensor) bool {
	fits := func(want, have int) bool { return want < 0 || want == have }
	return external(t.Type) == i.Type && (i.Shape == nil || slices.EqualFunc(i.Shape, t.Shape, fits))
}

// decode returns the arrays of checked inputs in the model's order.
func (m *Model) decode(inputs []Tensor) []*array.Array {
	arrays := make([]*array.Array, len(m.Inputs))
	for i, want := range m.Inputs {
		t := inputs[find(inputs, want.Name)]
		if err := abort.Catch(func() { arrays[i] = array.Decode(m.inputTypes[i], t.Shape, t.Data) }); err != nil {
			abort.Errorf("input %q: %w", t.Name, err)
		}
	}
	return arrays
}
