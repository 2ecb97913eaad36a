package main

import (
	"errors"
	"os"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/gpu/model/onnx/service"
	"idlemesh/sandbox/guest"
	"idlemesh/wasm-examples/internal/tensorhost"
)

// A requestTask runs the tensor service on a file of messages, for a quote or for a mesh without durable services.
type requestTask struct {
	service  *service.Service
	requests onnx.File
	position int64 // of the next message
	replies  *os.File
}

// startRequests starts the tensor service, and opens the files of its requests and replies.
func startRequests(flags job.Flags) (*requestTask, error) {
	if guest.Checking() != nil {
		return nil, errors.New("the messages of a service depend on each other, so they cannot be divided")
	}
	t := &requestTask{}
	var err error
	if t.service, err = tensorhost.Start(flags); err != nil {
		return nil, err
	}
	if t.requests, _, err = tensorhost.Open(service.RequestsFile); err != nil {
		return nil, err
	}
	t.replies, err = os.Create("/out/" + service.RepliesFile)
	return t, err
}

// advance executes the next message, and reports whether work remains.
func (t *requestTask) advance() (more bool, err error) {
	if t.position == t.requests.Size() {
		return false, t.finish()
	}
	t.position, err = t.service.ServeFrom(t.requests, t.position, t.replies)
	guest.Progress(uint64(t.position), uint64(t.requests.Size()), "bytes of requests")
	return err == nil, err
}

func (t *requestTask) finish() error {
	if t.service.IsTorn() {
		return t.replies.Close()
	}
	return errors.Join(t.replies.Close(), tensorhost.Save(t.service))
}
