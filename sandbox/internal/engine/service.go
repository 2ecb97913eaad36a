package engine

import (
	"context"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// nextRequest waits for the next service request and copies it to the guest. Requests are external input, so they are
// recorded in the transcript. Because the guest pulls its requests, a service is an ordinary WASI command in any
// language.
func nextRequest(_ context.Context, r *run, mem api.Memory, s []uint64) {
	if r.task.durable != nil {
		s[0] = r.nextCall(mem, s[0], s[1])
		return
	}
	if r.task.request == nil && !r.receive() {
		s[0] = api.EncodeI32(-1)
		return
	}
	n := uint64(len(r.task.request))
	if n > uint64(uint32(s[1])) {
		s[0] = n
		return
	}
	r.sys.moved += copyToGuest(mem, s[0], s[1], r.task.request)
	s[0], r.task.request = n, nil
}

// receive fetches the next request. It returns false if the run cannot receive requests.
func (r *run) receive() bool {
	replayed := r.repeats()
	if r.control == nil && !replayed {
		return false
	}
	var b []byte
	r.idle(r.spec.Timeout(), func() { b, _ = r.control.Next(r.life.ctx) })
	if !replayed {
		r.exitIfStopped() // the run may have been stopped meanwhile
	}
	if r.recorder != nil {
		e, err := r.recorder.record(transcript.Event{Op: transcript.Request, Data: b}, nil)
		if err != nil {
			return false
		}
		b = e.Data
	}
	b = r.tracer.request(b, r.requestSignature())
	r.task.request = append([]byte{}, b...) // non-nil even for an empty request
	return true
}

// requestSignature returns the sender's signature of the request that has arrived last, or nil.
func (r *run) requestSignature() []byte {
	if c, ok := r.control.(interface{ Signature() []byte }); ok {
		return c.Signature()
	}
	return nil
}

// respond sends the guest's response to the current request.
func respond(_ context.Context, r *run, mem api.Memory, s []uint64) {
	b, err := span(mem, s[0], s[1])
	if err != nil {
		return
	}
	if r.task.durable != nil {
		r.answerCall(b)
		return
	}
	b = b[:min(len(b), sandbox.MaxRequest)]
	r.sys.moved += uint64(len(b))
	send := r.tracer.respond(b)
	if r.recorder != nil {
		_, _ = r.recorder.record(transcript.Event{Op: transcript.Respond}, b) // a failure stops the run
	}
	if send && r.control != nil && (r.recorder == nil || r.recorder.replay == nil) {
		r.control.Answer(b)
	}
}
