package pipeline

import (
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
func (e *Engine) startImage(q protocol.ImageRequest) (*imageRun, error) {
	run, err := e.model.images.Prepare(q)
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
