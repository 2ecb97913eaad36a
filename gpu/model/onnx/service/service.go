// Package service holds a client's tensors on a device, and executes its commands on them.
//
// The bundled module tensors runs it as a durable service, and the module onnx as a job that reads its messages from a
// file. docs/internals/tensor-service.md describes the protocol. Messages are untrusted: a malformed one gives an error
// within a bounded amount of memory. A Service is not safe for concurrent use.
package service

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
)

// These name the service's files under /in and /out.
const (
	RequestsFile = contract.RequestsFile
	RepliesFile  = contract.RepliesFile
	JournalFile  = contract.JournalFile
	HeldFile     = contract.HeldFile
)

// DefaultReplyLimit is the Service.ReplyLimit of a new service.
const DefaultReplyLimit = 64 << 20

const (
	// stagingBytes is the most bytes of integers that are decoded at a time.
	stagingBytes = 1 << 20
	noGraph      = -1
)

// A Service executes messages in order. After its first failure it executes none, and repeats that failure.
type Service struct {
	// ReplyLimit is the size in bytes of the elements after which a reply is full.
	ReplyLimit int

	workspace   *onnx.Workspace
	journal     journal
	failure     *Failure
	isDiscarded bool
}

// A Failure is the error of a command or a malformed message.
type Failure struct {
	// Graph is the graph that could not be compiled or run, or -1.
	Graph int64
	// Node is the name of the graph's node that has failed, or empty.
	Node string
	Err  error
}

func (f *Failure) Error() string {
	if f.Graph == noGraph {
		return f.Err.Error()
	}
	return fmt.Sprintf("graph %d: %v", f.Graph, &onnx.NodeError{Node: f.Node, Err: f.Err})
}

func (f *Failure) Unwrap() error { return f.Err }

// New returns a service that has had no messages.
func New(w *onnx.Workspace) *Service { return &Service{ReplyLimit: DefaultReplyLimit, workspace: w} }

// Err returns the service's *Failure, or nil.
func (s *Service) Err() error {
	if s.failure == nil {
		return nil
	}
	return s.failure
}

// IsTorn reports whether a run has failed after it began to overwrite tensors. Such a state must not be saved, because
// it would replace the last one that can be continued.
func (s *Service) IsTorn() bool { return !s.isDiscarded && !s.workspace.IsConsistent() }

// FailedReply returns the reply that a service repeats after its failure.
func (s *Service) FailedReply() []byte { return s.appendTrailer(nil, false, false) }

// Serve executes a message, and writes its reply. A failed command is reported in the reply, so the error only says
// that the reply could not be written.
func (s *Service) Serve(m Message, to Reply) error {
	r := &replyWriter{to: to, room: s.ReplyLimit}
	if err := abort.Catch(func() { s.serve(m, r) }); err != nil && s.failure == nil {
		s.failure = &Failure{Graph: noGraph, Err: err}
	}
	s.workspace.Tidy()
	r.pending = s.appendTrailer(r.pending, r.isFull, r.isJournaled)
	return r.flush()
}

// serve parses a message and executes its commands, until one fails or the reply is full. The last message of a request
// commits that request to the journal.
func (s *Service) serve(m Message, r *replyWriter) {
	header, commands := parse(m)
	if len(commands) == 1 && commands[0].operation == contract.CommandDiscard { // A failed service can do that too.
		s.discard()
		return
	}
	if s.failure != nil {
		return
	}
	if next := s.journal.entries + 1; header.Request != 0 && header.Request != next {
		abort.Errorf("the service expects request %d, not %d; the others were lost with a provider", next, header.Request)
	}
	s.journal.checksum = header.Checksum
	for i := range commands {
		// In Wasm, nothing else yields to Go's scheduler. Once the garbage collector has reached its limit of CPU time,
		// only the scheduler lifts that limit. Without this call, the heap would grow until the module has no memory
		// left.
		runtime.Gosched()
		c := &commands[i]
		s.execute(c, m, r)
		if s.failure != nil || r.isFull {
			return
		}
		if c.changesTensors() {
			s.journal.changes++
		}
	}
	if header.EndsRequest != 0 {
		s.journal.commit()
	}
}

func (s *Service) discard() {
	s.workspace.Clear()
	s.journal = journal{}
	s.isDiscarded = true
}

// execute runs one command. The failure of a graph is recorded in the service, and any other error aborts.
func (s *Service) execute(c *command, m Message, r *replyWriter) {
	w := s.workspace
	switch c.operation {
	case contract.CommandDefine:
		s.blame(c.id, w.Define(c.id, bytes.Clone(c.text)))
	case contract.CommandForget:
		w.Forget(c.id)
	case contract.CommandLoad:
		abort.On(w.Load(c.id, string(c.text), c.flag))
	case contract.CommandCreate:
		abort.On(w.Create(c.id, c.elementType, c.shape, c.flag))
	case contract.CommandWrite:
		s.write(c, m)
	case contract.CommandExpand:
		upload := func(to kernel.Operand) error { return m.CopyToDevice(to.Buffer, to.Offset, c.from, c.size) }
		coded := onnx.Coded{First: c.first, Count: c.codes, Tables: c.text, Plane: c.plane, Upload: upload}
		abort.On(w.Expand(c.id, coded))
	case contract.CommandRun:
		s.blame(c.id, w.Run(c.id, c.inputs, c.tensors))
	case contract.CommandRead:
		abort.On(w.Inspect(c.id, func(t onnx.Held) error { return s.read(t, c.first, r) }))
	case contract.CommandFree:
		for _, id := range c.tensors {
			w.Free(id)
		}
	default:
		abort.Errorf("a discard must be the only command of its message")
	}
}

func (s *Service) blame(graph uint64, err error) {
	if inNode, ok := errors.AsType[*onnx.NodeError](err); ok {
		s.failure = &Failure{int64(graph), inNode.Node, inNode.Err}
	}
}

// write copies elements from the message into a tensor. Those for a tensor on the device bypass the module's memory.
func (s *Service) write(c *command, m Message) {
	t, err := s.workspace.Find(c.id)
	abort.On(err)
	width := int64(t.ElementBytes())
	if t.Weight != "" || c.size%width != 0 || c.size/width > int64(t.Len()-c.first) {
		abort.Errorf("tensor %d is frozen, or has no room for %d bytes from element %d", c.id, c.size, c.first)
	}
	if elements, ok := t.OnDevice(); ok {
		abort.On(m.CopyToDevice(elements.Buffer, elements.Offset+uint64(c.first)*uint64(width), c.from, c.size))
		return
	}
	for done := int64(0); done < c.size; done += stagingBytes {
		t.SetBytes(c.first+int(done/width), readPart(m, c.from+done, min(stagingBytes, c.size-done)))
	}
}
