package engine

import (
	"errors"
	"fmt"
	"io"

	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// request is the step in which a service or a pool's task receives a request.
func (t *tracer) request(data, signature []byte) []byte {
	if t == nil {
		return data
	}
	t.begin()
	defer t.end()
	if t.again == nil {
		t.record(trace.Request, t.traced(data))
		if len(signature) > 0 {
			t.record(trace.Signature, signature)
		}
		return data
	}
	data = t.required(trace.Request)
	t.recorded(trace.Signature) // It counts towards the size of the trace.
	if !t.r.spec.Trace.Digests {
		return data
	}
	if t.r.life.stopping.Load() || t.pastCut() {
		return nil
	}
	return t.message(trace.AsDigest(data))
}

// traced returns what the trace holds of a request or a response.
func (t *tracer) traced(message []byte) []byte {
	if !t.r.spec.Trace.Digests {
		return message
	}
	digest := trace.DigestOf(message)
	return digest[:]
}

// message reads a request from the Host. The run is aborted if the Host lacks it.
func (t *tracer) message(d trace.Digest) []byte {
	data := make([]byte, min(d.Len(), sandbox.MaxRequest))
	at, err := t.r.rawHost.Open(d.Name())
	if err == nil {
		_, err = io.ReadFull(io.NewSectionReader(at, 0, int64(len(data))), data)
	}
	if err == nil && trace.DigestOf(data) != d {
		err = errors.New("it has another digest")
	}
	if err != nil {
		t.r.abort(fmt.Errorf("read a message of the pool: %w", err))
		return nil
	}
	return data
}
