package service

import (
	"errors"

	"idlemesh/gpu/model/onnx"
)

// An Estimate describes the work of a RequestsFile in a new service.
type Estimate struct {
	// In the embedded Estimate, State is the size of the tensors that are not frozen, after the last message.
	onnx.Estimate
	// Replies is the size in bytes of the RepliesFile.
	Replies uint64
}

// EstimateFor traces the messages of a RequestsFile without computing. The service starts from the tensors of a
// HeldFile, unless that is nil. If a command would fail, the error is a *Failure, and the estimate covers the commands
// before it.
func EstimateFor(t onnx.Target, weights *onnx.Model, held *onnx.File, requests onnx.File) (Estimate, error) {
	w, total, err := weights.NewDryWorkspace(t)
	if err != nil {
		return Estimate{}, err
	}
	s := New(w)
	if held != nil {
		if err := s.restoreTensors(s.MessageIn(*held)); err != nil {
			return Estimate{}, err
		}
	}
	var replies byteCounter
	for position := int64(0); position < requests.Size() && s.Err() == nil; {
		if position, err = s.ServeFrom(requests, position, &replies); err != nil {
			return Estimate{}, err
		}
	}
	e := Estimate{total(), uint64(replies)}
	e.Fixed = s.Err() == nil
	for _, tensor := range w.Tensors() {
		if tensor.Weight == "" {
			e.State += sizeOf(tensor)
		}
	}
	if errors.Is(s.Err(), onnx.ErrNotFixed) {
		return e, nil
	}
	return e, s.Err()
}

type byteCounter uint64

func (c *byteCounter) Write(p []byte) (int, error) {
	*c += byteCounter(len(p))
	return len(p), nil
}
