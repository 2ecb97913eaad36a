package onnx

import (
	"errors"
	"fmt"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/contract"
)

// A model with exactly these two inputs is scripted: one run evaluates its graph many times, as a diffusion pipeline
// calls its denoiser. The script is an int64 vector that EncodeScript describes, and the data is a float32 vector.
//
// In each step, the graph gets an empty tensor of shape [Step.Graph, 0, 0] in place of the script, and the step's
// ranges of the data in place of the data. Variables carry tensors from step to step, and the outputs of the last step
// are those of the run. A script must write each variable before it reads it, so that runs are independent.
const (
	ScriptInput = contract.ScriptInput
	DataInput   = contract.DataInput
)

// DoneOutput is an optional float32 output of a scripted model. A step in which it is 1 is the last of its run, as when
// a language model has ended all its texts. An estimate covers the whole script.
const DoneOutput = contract.DoneOutput

// These limits bound the memory and the time that a script takes outside the graph.
const (
	maxSteps      = 1 << 16
	maxGraphs     = 1 << 10
	maxStepValues = array.MaxBytes / 4
)

// A Step is one evaluation of a scripted model's graph.
type Step struct {
	// Graph selects what the step computes.
	Graph int
	// Unload frees the device memory of all weights first, which offloads components that do not fit together.
	Unload bool
	// Data lists the parts of the run's data that the step gets, joined in this order.
	Data []Range
}

// A Range is a part of a vector.
type Range struct{ Start, Length int }

// EncodeScript returns the input for some steps. Each is its graph, 1 if it unloads and otherwise 0, the number of its
// ranges, and the start and the length of each range.
func EncodeScript(steps []Step) Tensor {
	var data []byte
	for _, s := range steps {
		data = contract.Append(data, contract.StepHeader{
			Graph: int64(s.Graph), Unloads: int64(array.FromBool(s.Unload)), Ranges: int64(len(s.Data)),
		})
		for _, r := range s.Data {
			data = contract.Append(data, contract.Range{Start: int64(r.Start), Length: int64(r.Length)})
		}
	}
	return Tensor{ScriptInput, Int64, []int{len(data) / Int64.Size()}, data}
}

// DecodeScript returns the steps that EncodeScript has packed into a tensor, which is the ScriptInput of a run. The
// length is the number of elements of the run's other input, DataInput. A step that reads beyond it is an error.
func DecodeScript(script Tensor, length int) (steps []Step, _ error) {
	words, err := script.Int64s()
	if err != nil {
		return nil, err
	}
	for len(words) > 0 && len(steps) < maxSteps {
		var s Step
		if s, words, err = decodeStep(words, int64(length)); err != nil {
			return nil, fmt.Errorf("step %d of the script %w", len(steps)+1, err)
		}
		steps = append(steps, s)
	}
	if len(steps) == 0 || len(words) > 0 {
		return nil, fmt.Errorf("a script must have between 1 and %d steps", maxSteps)
	}
	return steps, nil
}

// decodeStep decodes the step at the start of words, and returns the words after it. The step's ranges must lie within
// a vector of the given length. The text of an error continues the phrase "step N of the script".
func decodeStep(words []int64, length int64) (s Step, rest []int64, _ error) {
	if len(words) < contract.StepHeaderWords {
		return s, nil, errors.New("is truncated")
	}
	h := contract.DecodeStepHeader(words)
	words = words[contract.StepHeaderWords:]
	if h.Ranges < 0 || h.Ranges > int64(len(words))/contract.RangeWords {
		return s, nil, errors.New("is truncated")
	}
	if h.Graph < 0 || h.Graph >= maxGraphs || h.Unloads&^1 != 0 {
		return s, nil, errors.New("has an invalid graph or flag")
	}
	s = Step{Graph: int(h.Graph), Unload: h.Unloads == 1}
	end := contract.RangeWords * h.Ranges
	var total int64
	for pair := range slices.Chunk(words[:end], contract.RangeWords) {
		r := contract.DecodeRange(pair)
		total += r.Length
		if min(r.Start, r.Length) < 0 || r.Length > length-r.Start || total > maxStepValues {
			return s, nil, errors.New("reads more than the data holds")
		}
		s.Data = append(s.Data, Range{int(r.Start), int(r.Length)})
	}
	return s, words[end:], nil
}

// IsScripted reports whether the model's inputs are ScriptInput and DataInput.
func (m *Model) IsScripted() bool {
	return len(m.Inputs) == 2 && m.Inputs[0].Name == ScriptInput && m.Inputs[0].Type == Int64 &&
		m.Inputs[1].Name == DataInput && m.Inputs[1].Type == Float32
}

// CanEndEarly reports whether the model is scripted and has DoneOutput.
func (m *Model) CanEndEarly() bool {
	for _, output := range m.Outputs {
		if output.Name == DoneOutput {
			return m.IsScripted()
		}
	}
	return false
}

// Steps returns the steps of a run of a scripted model.
func (m *Model) Steps(inputs ...Tensor) ([]Step, error) {
	if err := m.Check(inputs...); err != nil {
		return nil, err
	}
	if !m.IsScripted() {
		return nil, errors.New("the model takes no script")
	}
	data := inputs[find(inputs, DataInput)]
	return DecodeScript(inputs[find(inputs, ScriptInput)], len(data.Data)/Float32.Size())
}

// An Execution is a run in progress. A session has at most one, and Session.Start abandons the previous one.
type Execution struct {
	session *Session
	inputs  []*array.Array
	script  []Step // nil unless the model is scripted
	done    int
}

// Start begins a run whose caller regains control after each step, for example to take a snapshot. A model without a
// script has one step. The inputs must not change until the run has ended.
func (s *Session) Start(inputs ...Tensor) (_ *Execution, err error) {
	if s.program == nil {
		return nil, errClosed
	}
	x := &Execution{session: s}
	if s.model.IsScripted() {
		x.script, err = s.model.Steps(inputs...)
	} else {
		err = s.model.Check(inputs...)
	}
	if err == nil {
		err = abort.Catch(func() { x.inputs = s.model.decode(inputs) })
	}
	if err != nil {
		return nil, err
	}
	return x, nil
}

// Progress returns the number of finished steps, and that of all steps.
func (x *Execution) Progress() (done, total int) { return x.done, max(len(x.script), 1) }

// Done reports whether the last step has run.
func (x *Execution) Done() bool {
	done, total := x.Progress()
	return done == total
}

// Step runs the next step. The last one returns the outputs of the run, and an error ends it.
func (x *Execution) Step() ([]Tensor, error) {
	if x.session.program == nil {
		return nil, errClosed
	}
	if x.Done() {
		return nil, errors.New("the run has ended")
	}
	inputs := x.inputs
	if x.script != nil {
		step := x.script[x.done]
		if step.Unload {
			x.session.program.Unload()
		}
		inputs = step.inputs(x.inputs[1].F)
	}
	outputs, err := x.session.evaluate(inputs)
	if err != nil {
		_, x.done = x.Progress()
		return nil, err
	}
	x.done++
	if !x.session.machine.Dry && slices.ContainsFunc(outputs, endsScript) {
		_, x.done = x.Progress()
	}
	if !x.Done() {
		return nil, nil
	}
	return outputs, nil
}

func endsScript(output Tensor) bool {
	if output.Name != DoneOutput {
		return false
	}
	values, err := output.Float32s()
	return err == nil && slices.Equal(values, []float32{1})
}

// inputs returns what the graph gets in a step.
func (s Step) inputs(data []float32) []*array.Array {
	var values []float32
	for _, r := range s.Data {
		values = append(values, data[r.Start:][:r.Length]...)
	}
	return []*array.Array{array.New(Int64, s.Graph, 0, 0), {Type: Float32, Shape: []int{len(values)}, F: values}}
}
