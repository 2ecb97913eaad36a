// Package oip decodes and encodes the inference messages of the Open Inference Protocol, which KServe and Triton speak.
//
// Tensors travel as JSON, or after it with the binary tensor data extension. Requests may be untrusted.
package oip

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"idlemesh/cli/internal/serving/internal/unused"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

const (
	// LengthHeader is the HTTP header that gives the length of the JSON in a body with binary tensors.
	LengthHeader = "Inference-Header-Content-Length"
	// MaxBody limits the size of a request, and of its tensors together.
	MaxBody = 64 << 20

	maxTensors = 1024
)

// ErrInvalidOutputs means that a replica's outputs do not answer the request.
var ErrInvalidOutputs = errors.New("the replica sent invalid outputs")

type parameters struct {
	Size           *int    `json:"binary_data_size,omitempty"`
	Binary         *bool   `json:"binary_data,omitempty"`
	BinaryOutput   bool    `json:"binary_data_output,omitempty"`
	Classification int     `json:"classification,omitempty"`
	SharedMemory   string  `json:"shared_memory_region,omitempty"`
	Cost           float64 `json:"cost,omitempty"`
}

func (p parameters) check() error {
	if p.Classification != 0 || p.SharedMemory != "" {
		return errors.New("the classification and shared memory extensions are not supported")
	}
	return nil
}

type tensor struct {
	Name       string          `json:"name"`
	Datatype   string          `json:"datatype"`
	Shape      list[int]       `json:"shape"`
	Parameters parameters      `json:"parameters,omitzero"`
	Data       json.RawMessage `json:"data,omitempty"`
}

type message struct {
	Model      string       `json:"model_name"`
	Version    string       `json:"model_version"`
	ID         string       `json:"id,omitempty"`
	Parameters parameters   `json:"parameters"`
	Inputs     list[tensor] `json:"inputs,omitempty"`
	Outputs    list[tensor] `json:"outputs"`
}

// A Request is an inference request whose tensors fit their model's declarations.
type Request struct {
	protocol.Tensors
	// Ignored names the fields and parameters that have no effect.
	Ignored []string

	id     string
	binary []bool // for each output
}

// ParseRequest parses a body, given the value of LengthHeader, which may be empty.
func ParseRequest(body []byte, length string, model pipeline.Spec) (q Request, err error) {
	n, err := strconv.Atoi(cmp.Or(length, strconv.Itoa(len(body))))
	if err != nil || n < 1 || n > len(body) {
		return q, fmt.Errorf("the body must start with JSON, whose length in %s is at most the body's", LengthHeader)
	}
	var m message
	if err := json.Unmarshal(body[:n], &m); err != nil {
		return q, fmt.Errorf("the body is not an inference request: %.200v", err)
	}
	rest, total := body[n:], 0
	for _, in := range m.Inputs {
		t, err := in.decode(model.Inputs, &rest)
		if err != nil {
			return q, fmt.Errorf("input %.100q: %w", in.Name, err)
		}
		if total += len(t.Data); total > MaxBody {
			return q, fmt.Errorf("the inputs exceed %d MiB; send a smaller batch", MaxBody>>20)
		}
		q.Inputs = append(q.Inputs, t)
	}
	if len(rest) > 0 {
		return q, fmt.Errorf("the body has %d bytes more than the binary_data_size of its inputs", len(rest))
	}
	q.id = m.ID
	q.Ignored = unused.Fields(body[:n], m)
	return q, cmp.Or(q.checkInputs(model.Inputs), q.selectOutputs(m, model.Outputs))
}

func find(declared []pipeline.TensorInfo, name string) (pipeline.TensorInfo, error) {
	var names []string
	for _, t := range declared {
		names = append(names, t.Name)
		if t.Name == name {
			return t, nil
		}
	}
	return pipeline.TensorInfo{}, fmt.Errorf("the model has only %.100q", names[:min(len(names), 20)])
}

// decode takes the tensor's data from its JSON, or from the start of the binary data.
func (in tensor) decode(declared []pipeline.TensorInfo, binary *[]byte) (t protocol.Tensor, err error) {
	want, err := find(declared, in.Name)
	if err := cmp.Or(err, in.Parameters.check()); err != nil {
		return t, err
	}
	fits := func(want, have int) bool { return want < 0 || want == have }
	size, ok := byteSize(want.Type, in.Shape)
	switch t = (protocol.Tensor{Name: in.Name, Type: int(want.Type), Shape: in.Shape}); {
	case in.Datatype != Datatype(want.Type) || want.Shape != nil && !slices.EqualFunc(want.Shape, t.Shape, fits):
		return t, fmt.Errorf("it is %.20s %.100s, but the model takes %s %d", in.Datatype, fmt.Sprint(in.Shape),
			Datatype(want.Type), want.Shape)
	case !ok:
		return t, fmt.Errorf("its shape is invalid, or needs more than %d MiB", MaxBody>>20)
	case in.Parameters.Size == nil:
		if t.Data, err = parseElements(want.Type, in.Data, size); err == nil && len(t.Data) != size {
			err = fmt.Errorf("it has %d elements, but its shape needs %d", len(t.Data)/want.Type.Size(),
				size/want.Type.Size())
		}
	case *in.Parameters.Size != size || size > len(*binary):
		err = fmt.Errorf("its shape needs %d bytes, but binary_data_size is %d and the body has %d left", size,
			*in.Parameters.Size, len(*binary))
	default:
		t.Data, *binary = (*binary)[:size], (*binary)[size:]
	}
	return t, err
}

func (q *Request) checkInputs(declared []pipeline.TensorInfo) error {
	given := map[string]int{}
	for _, t := range q.Inputs {
		given[t.Name]++
	}
	for _, want := range declared {
		if n := given[want.Name]; n == 0 {
			return fmt.Errorf("input %q is missing; the model takes %s %d", want.Name, Datatype(want.Type), want.Shape)
		} else if n > 1 {
			return fmt.Errorf("input %q is given twice", want.Name)
		}
	}
	return nil
}

// selectOutputs asks for the outputs that the message names, or for all if it names none.
func (q *Request) selectOutputs(m message, declared []pipeline.TensorInfo) error {
	if len(m.Outputs) == 0 {
		for _, t := range declared {
			m.Outputs = append(m.Outputs, tensor{Name: t.Name})
		}
	}
	for _, out := range m.Outputs {
		_, err := find(declared, out.Name)
		if slices.Contains(q.Outputs, out.Name) {
			err = errors.New("it is requested twice")
		}
		if err := cmp.Or(err, out.Parameters.check()); err != nil {
			return fmt.Errorf("output %.100q: %w", out.Name, err)
		}
		q.Outputs = append(q.Outputs, out.Name)
		q.binary = append(q.binary, *cmp.Or(out.Parameters.Binary, &m.Parameters.BinaryOutput))
	}
	return nil
}

// Version is the only version of every model.
const Version = "1"

// Respond returns the JSON of the response, and the binary tensors that follow it. The cost is in credits.
func (q Request) Respond(model string, outputs []protocol.Tensor, cost float64) (_ []byte, binary [][]byte, err error) {
	m := message{Model: model, Version: Version, ID: q.id, Parameters: parameters{Cost: cost}}
	if len(outputs) != len(q.Outputs) {
		return nil, nil, ErrInvalidOutputs
	}
	for i, t := range outputs {
		datatype := onnx.DataType(t.Type)
		size, ok := byteSize(datatype, t.Shape)
		if !ok || size != len(t.Data) || t.Name != q.Outputs[i] || Datatype(datatype) == "" {
			return nil, nil, ErrInvalidOutputs
		}
		out := tensor{Name: t.Name, Datatype: Datatype(datatype), Shape: append([]int{}, t.Shape...)}
		if q.binary[i] {
			out.Parameters.Size, binary = &size, append(binary, t.Data)
		} else if out.Data, err = formatElements(datatype, t.Data); err != nil {
			return nil, nil, fmt.Errorf("output %q: %w", t.Name, err)
		}
		m.Outputs = append(m.Outputs, out)
	}
	header, err := json.Marshal(m)
	return header, binary, err
}

// A list is a JSON array with a bounded length. A slice could take 40 times the memory of its text.
type list[T any] []T

func (l *list[T]) UnmarshalJSON(b []byte) error {
	var items [maxTensors + 1]*T // The decoder drops what does not fit.
	if err := json.Unmarshal(b, &items); err != nil {
		return err
	}
	n := slices.Index(items[:], nil)
	if n < 0 {
		return fmt.Errorf("an array has more than %d items", maxTensors)
	}
	*l = nil
	for _, item := range items[:n] {
		*l = append(*l, *item)
	}
	return nil
}
