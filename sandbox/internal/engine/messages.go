package engine

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
)

// This file moves the requests and replies of a durable service. A large one is streamed from or to the Host, so the
// worker never holds all of it.

// requestChunk is how many bytes of a request are copied to the device at once. It is larger than copyChunk, because
// the Host is idle between two reads of a request.
const requestChunk = 4 << 20

// A requestBody is the request of the current call.
type requestBody struct {
	inline []byte
	large  trace.Digest // zero for a request that its envelope holds
}

func (b requestBody) size() uint64 { return uint64(len(b.inline)) + uint64(b.large.Len()) }

// A replyBody is what the guest has written of its reply to the current call.
type replyBody struct {
	size   uint64
	inline []byte
	digest *trace.Digester // nil until the reply is large
	out    io.WriteCloser  // nil until the reply is large, and in a recomputation
}

var errNoCall = errors.New("no request of a durable service awaits its response")

// nextCall implements next_request. It returns the same request until that is answered.
func (r *run) nextCall(mem api.Memory, ptr, capacity uint64) uint64 {
	d := r.task.durable
	if d.phase == callOffered {
		r.takeCall()
	}
	if d.phase != callTaken {
		return api.EncodeI32(-1)
	}
	size := d.request.size()
	if size > uint64(uint32(capacity)) {
		return size
	}
	if into, err := span(mem, ptr, size); err == nil {
		_ = r.readRequest(into, 0) // The range is valid, and any other failure stops the run.
	}
	return size
}

// takeCall makes the offered request the durable service's current call, and passes it through the trace. It stops the
// run if the request's envelope is invalid.
func (r *run) takeCall() {
	d := r.task.durable
	r.idle(r.spec.Timeout(), func() {}) // A recomputation counts the longest wait that the earlier run can have had.
	r.exitIfStopped()
	inline, large, ok := trace.OpenEnvelope(r.tracer.request(d.offered, r.requestSignature()))
	if !ok {
		r.stop(sandbox.Cancelled, "a request's envelope is invalid")
		return
	}
	d.phase, d.request, d.reply = callTaken, requestBody{inline, large}, replyBody{}
	d.received += d.request.size()
}

// checkRequestRange returns an error unless the current request has some bytes at an offset.
func (r *run) checkRequestRange(offset, n uint64) error {
	d := r.task.durable
	if d == nil || d.phase != callTaken {
		return errNoCall
	}
	if size := d.request.size(); offset+n > size {
		return fmt.Errorf("%d bytes at %d lie outside the request of %d bytes", n, offset, size)
	}
	return nil
}

// readRequest fills p from the current request. It aborts the run if the Host fails.
func (r *run) readRequest(p []byte, offset uint64) error {
	if err := r.checkRequestRange(offset, uint64(len(p))); err != nil {
		return err
	}
	r.sys.moved += uint64(len(p))
	request := r.task.durable.request
	if !request.large.IsLarge() {
		copy(p, request.inline[offset:])
		return nil
	}
	from, err := r.rawHost.Open(request.large.Name())
	if err == nil {
		err = readRange(from, p, int64(offset))
	}
	if err != nil {
		return r.abort(fmt.Errorf("read a request: %w", err))
	}
	return nil
}

// readRange fills p from an offset, or returns an error. It prefers the reader's method ReadRange, which can request
// the whole range at once.
func readRange(from io.ReaderAt, p []byte, offset int64) error {
	if ranged, ok := from.(interface{ ReadRange([]byte, int64) error }); ok {
		return ranged.ReadRange(p, offset)
	}
	return readFull(from, p, offset)
}

func readRequest(_ context.Context, r *run, mem api.Memory, s []uint64) {
	into, err := span(mem, s[1], s[2])
	if err == nil {
		err = r.readRequest(into, uint64(uint32(s[0])))
	}
	s[0] = status(err)
}

// writeFromRequest implements the host function that copies a range of the current request into a device buffer,
// without passing through the guest's memory.
func writeFromRequest(_ context.Context, r *run, _ api.Memory, s []uint64) (uint64, error) {
	to, offset, from, n := kernel.Buffer(uint32(s[0])), s[1], uint64(uint32(s[2])), uint64(uint32(s[3]))
	err := r.checkRequestRange(from, n)
	if err == nil { // An empty write validates the end of the range, so that a failure changes nothing.
		err = r.life.acc.Write(to, max(offset+n, offset), nil)
	}
	if err != nil {
		return status(err), err
	}
	buf := make([]byte, min(n, requestChunk))
	for done := uint64(0); done < n && err == nil; done += requestChunk {
		p := buf[:min(requestChunk, n-done)]
		if err = r.readRequest(p, from+done); err == nil {
			err = r.life.acc.Write(to, offset+done, p)
		}
	}
	return status(err), err
}

// checkReplyRoom returns an error unless the current reply can grow by n bytes. It ends a run whose reply would be too
// large, because the caller would otherwise get a part of it.
func (r *run) checkReplyRoom(n uint64) error {
	d := r.task.durable
	if d == nil || d.phase != callTaken {
		return errNoCall
	}
	if size := d.reply.size + n; size > trace.MaxMessage {
		why := fmt.Sprintf("a reply has %d bytes, and the limit is %d GiB", size, trace.MaxMessage>>30)
		r.stop(sandbox.OverLimit, why)
		return errors.New(why)
	}
	return nil
}

// appendReply adds bytes to the current reply. It aborts the run if the Host fails.
func (r *run) appendReply(p []byte) error {
	if err := r.checkReplyRoom(uint64(len(p))); err != nil {
		return err
	}
	r.sys.moved += uint64(len(p))
	b := &r.task.durable.reply
	b.size += uint64(len(p))
	if b.size <= trace.MaxInline {
		b.inline = append(b.inline, p...)
		return nil
	}
	var err error
	if b.digest == nil {
		b.digest = trace.NewDigester()
		if !r.repeats() {
			b.out, err = r.rawHost.Create(sandbox.Reply)
		}
	}
	for _, part := range [...][]byte{b.inline, p} {
		b.digest.Write(part)
		if b.out != nil && err == nil {
			_, err = b.out.Write(part)
		}
	}
	b.inline = nil
	if err != nil {
		return r.abort(err)
	}
	return nil
}

func writeReply(_ context.Context, r *run, mem api.Memory, s []uint64) {
	p, err := span(mem, s[0], s[1])
	if err == nil {
		err = r.appendReply(p)
	}
	s[0] = status(err)
}

// readToReply implements the host function that appends a range of a device buffer to the current reply, without
// passing through the guest's memory.
func readToReply(_ context.Context, r *run, _ api.Memory, s []uint64) (uint64, error) {
	from, offset, n := kernel.Buffer(uint32(s[0])), s[1], uint64(uint32(s[2]))
	// An empty read validates the end of the range, so that a failure appends nothing.
	err := r.life.acc.Read(from, max(offset+n, offset), nil)
	if err == nil {
		err = r.checkReplyRoom(n)
	}
	if err != nil {
		return status(err), err
	}
	buf := make([]byte, min(n, copyChunk))
	for done := uint64(0); done < n && err == nil; done += copyChunk {
		p := buf[:min(copyChunk, n-done)]
		if err = r.life.acc.Read(from, offset+done, p); err == nil {
			err = r.appendReply(p)
		}
	}
	return status(err), err
}

// answerCall completes the current reply with some bytes, and sends it.
func (r *run) answerCall(last []byte) {
	d := r.task.durable
	if r.appendReply(last) != nil {
		return
	}
	envelope, err := r.closeReply()
	if err != nil {
		r.abort(err)
		return
	}
	d.phase, d.isChanged = callAnswered, true
	d.calls++
	d.replies = append(d.replies, envelope)
	if len(d.replies) > snapshot.MaxReplies {
		d.replies[0], d.replies = nil, d.replies[1:]
	}
	if r.tracer.respond(envelope) && r.control != nil {
		r.control.Answer(envelope)
	}
}

// closeReply returns the envelope of the current reply.
func (r *run) closeReply() ([]byte, error) {
	d := r.task.durable
	if d.reply.digest == nil {
		return trace.Enclose(d.reply.inline), nil
	}
	digest := d.reply.digest.Digest()
	if d.reply.out != nil {
		if err := d.reply.out.Close(); err != nil {
			return nil, err
		}
		r.rawHost.Event(sandbox.Event{Kind: sandbox.Replied, Text: digest.Name(), Done: d.calls + 1})
	}
	return digest.Envelope(), nil
}
