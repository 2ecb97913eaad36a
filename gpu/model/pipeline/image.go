package pipeline

import (
	"errors"
	"fmt"

	"idlemesh/gpu/model/internal/imagegen"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/protocol"
)

// slicePicos is the work on the reference GPU after which an image's call returns, at the end of its current step. An
// image can take minutes on a CPU, and its server must be able to tell that from a lost replica.
const slicePicos = 2e9

// An imageRun is an image in progress.
type imageRun struct {
	imagegen.Run
	execution *onnx.Execution
}

// startImage begins the steps of a request. No other image may be in progress, since they share the graph's variables.
func (e *Engine) startImage(q protocol.ImageRequest, wholePrompts bool) (*imageRun, error) {
	run, err := e.model.images.Prepare(q)
	if err == nil && wholePrompts {
		err = requireWhole(run.Notes)
	}
	if err != nil {
		return nil, err
	}
	if run.Key != e.lastImage { // The estimate of the model's memory relies on this.
		e.graph.Trim()
		e.lastImage = run.Key
	}
	execution, err := e.graph.Start(run.Inputs...)
	if err != nil {
		return nil, err
	}
	return &imageRun{run, execution}, nil
}

// requireWhole returns an error if a run would not use all of its prompts.
func requireWhole(n protocol.ImageNotes) error {
	const cut = "the model reads only the first %d tokens of the %s; shorten it, or set truncate to cut it"
	switch {
	case n.PromptCutAt > 0:
		return fmt.Errorf(cut, n.PromptCutAt, "prompt")
	case n.NegativeCutAt > 0:
		return fmt.Errorf(cut, n.NegativeCutAt, "negative prompt")
	case n.NegativeUnused:
		return errors.New("the model uses no negative prompt at this guidance; omit it, or set truncate to drop it")
	}
	return nil
}

// continueImage runs some steps of an image. It returns nil if steps remain.
func (e *Engine) continueImage(r *imageRun) (*protocol.ImageResult, error) {
	for began := e.device.picos; e.device.picos-began < slicePicos; {
		outputs, err := r.execution.Step()
		if err != nil {
			return nil, err
		}
		if r.execution.Done() {
			return r.Result(outputs)
		}
	}
	return nil, nil
}
