package pipeline

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/imagegen"
	"idlemesh/gpu/model/internal/whisper"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/protocol"
)

// An Engine runs tasks one at a time, in the order in which they arrive. See protocol.InferSignature.
type Engine struct {
	// Tokens counts the tokens of all texts, and those that Whisper has generated.
	Tokens uint64

	model     *Model
	device    *meteredDevice
	graph     *onnx.Session
	whisper   *whisper.Session
	guestWork func() uint64
	counted   uint64 // work already attributed to requests
	lastCall  uint64
	requests  []*request
	lastImage imagegen.Key
}

// A request is a task that is arriving or waiting, or whose result is leaving.
type request struct {
	id   uint64
	task []byte
	// The image field is set while the task's steps run.
	image *imageRun
	// The final field is the event that ends the request, once the task has run. Its Text is the part not yet sent.
	final *protocol.Event
}

// NewEngine puts the model on a device. The callback returns the cumulative CPU work of the Wasm module itself, which
// is billed in addition to the device's work.
func (m *Model) NewEngine(d Device, reference kernel.Reference, guestWork func() uint64) (e *Engine, err error) {
	e = &Engine{model: m, device: newMeteredDevice(d, reference), guestWork: guestWork}
	if m.whisper != nil {
		e.whisper, err = m.whisper.NewSession(e.device)
	} else {
		e.graph, err = m.graph.NewSessionFor(m.target(m.Backend, reference.Kernels), e.device)
	}
	if err == nil && m.text != nil {
		// The first run loads the weights, which no request should wait or pay for.
		_, _, err = m.encodeTexts(e.graph, &protocol.Texts{Texts: []protocol.Text{{String: "a"}}, Truncate: true})
	}
	if err != nil {
		return nil, err
	}
	e.takeWork()
	return e, nil
}

// takeWork returns the work done since it was last called.
func (e *Engine) takeWork() uint64 {
	before := e.counted
	e.counted = e.device.picos/1000 + e.guestWork()
	return e.counted - before
}

// Answer handles one call from the server. An error means that the device has failed, and the engine is unusable.
func (e *Engine) Answer(c protocol.Call) (protocol.Reply, error) {
	if c.Number <= e.lastCall {
		return protocol.Reply{}, nil
	}
	e.lastCall = c.Number
	e.requests = slices.DeleteFunc(e.requests, func(r *request) bool {
		return c.Reset || slices.Contains(c.Cancel, r.id)
	})
	for _, s := range c.Start {
		e.receive(s)
	}
	var reply protocol.Reply
	steps, room := c.Steps, protocol.MaxBytes
	// An image in progress keeps all other tasks waiting.
	hasImage := slices.ContainsFunc(e.requests, func(r *request) bool { return r.image != nil })
	e.requests = slices.DeleteFunc(e.requests, func(r *request) (done bool) {
		if (r.image != nil || !hasImage && r.hasArrived()) && steps > 0 && room > 0 {
			e.run(r)
			steps--
			if r.image != nil {
				hasImage = true
				reply.Events = append(reply.Events, protocol.Event{ID: r.id, Kind: protocol.Read, Work: e.takeWork()})
			}
		}
		if r.final == nil || room <= 0 {
			return false
		}
		ev := r.nextEvent(room)
		reply.Events, room = append(reply.Events, ev), room-ev.Size()
		return ev.Kind != protocol.Read
	})
	return reply, e.device.broken
}

func (r *request) hasArrived() bool {
	size, ok := protocol.TaskSize(r.task)
	return ok && len(r.task) >= size
}

// receive adds a part of a task to its request.
func (e *Engine) receive(s protocol.Start) {
	i := slices.IndexFunc(e.requests, func(r *request) bool { return r.id == s.ID })
	if i < 0 {
		size, _ := protocol.TaskSize(s.Request)
		i, e.requests = len(e.requests), append(e.requests,
			&request{id: s.ID, task: make([]byte, 0, min(size, protocol.MaxTask))})
	}
	if r := e.requests[i]; r.final == nil && len(r.task)+len(s.Request) > protocol.MaxTask {
		r.task, r.final = nil, &protocol.Event{ID: r.id, Kind: protocol.Invalid, Text: []byte("the task is too large")}
	} else if r.final == nil {
		r.task = append(r.task, s.Request...)
	}
}

// nextEvent returns the final event, or a part of its result if that exceeds the given size. The first event carries
// the work, so that a client that disconnects early still pays.
func (r *request) nextEvent(size int) protocol.Event {
	ev := *r.final
	if ev.Kind == protocol.Stopped && len(ev.Text) > size {
		ev.Kind, ev.Text, r.final.Text, r.final.Work = protocol.Read, ev.Text[:size], ev.Text[size:], 0
	}
	return ev
}

// run computes a task, or some steps of an image. It sets the final event once the task has ended.
func (e *Engine) run(r *request) {
	result, tokens, err := e.advance(r)
	if r.image != nil {
		return
	}
	ev := &protocol.Event{ID: r.id, Kind: protocol.Stopped, Prompt: tokens}
	r.final = ev
	if ev.Text = protocol.EncodeResult(result); err == nil && len(ev.Text) > protocol.MaxTask {
		err = fmt.Errorf("the outputs exceed %d MiB; send a smaller batch, or ask for fewer outputs",
			protocol.MaxTask>>20)
	}
	if err != nil {
		ev.Kind, ev.Text = protocol.Invalid, fmt.Appendf(nil, "%.500s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	if errors.Is(err, errTooLong) {
		ev.Kind = protocol.TooLong
	}
	e.Tokens += uint64(ev.Prompt + result.Transcript.Generated)
	ev.Work = e.takeWork()
}

// advance decodes and computes the task of r. An image takes several calls, each of which runs some of its steps, and
// r.image stays set until it has finished or failed.
func (e *Engine) advance(r *request) (result protocol.Result, tokens int, err error) {
	if r.image == nil {
		task, err := protocol.DecodeTask(r.task)
		r.task = nil
		if err != nil {
			return result, 0, err
		}
		if task.Image == nil || e.model.images == nil {
			return e.compute(task)
		}
		if r.image, err = e.startImage(*task.Image, task.WholePrompts); err != nil {
			return result, 0, err
		}
	}
	tokens = r.image.Tokens
	result.Image, err = e.continueImage(r.image)
	if result.Image != nil || err != nil {
		r.image = nil
	}
	return result, tokens, err
}

func (e *Engine) compute(t protocol.Task) (r protocol.Result, tokens int, err error) {
	switch {
	case t.Texts != nil && e.model.text != nil:
		r.Vectors, tokens, err = e.model.encodeTexts(e.graph, t.Texts)
	case t.Speech != nil && e.whisper != nil:
		r.Transcript, err = e.whisper.Transcribe(*t.Speech)
	case t.Tensors != nil && e.graph != nil && e.model.images == nil:
		r.Outputs, err = e.infer(t.Tensors)
	default:
		err = fmt.Errorf("the request does not fit the model's task, which is %s", e.model.Task)
	}
	return r, tokens, err
}

func (e *Engine) infer(q *protocol.Tensors) (wanted []protocol.Tensor, err error) {
	var inputs []onnx.Tensor
	for _, t := range q.Inputs {
		inputs = append(inputs, onnx.Tensor{Name: t.Name, Type: onnx.DataType(t.Type), Shape: t.Shape, Data: t.Data})
	}
	outputs, err := e.graph.Run(inputs...)
	if err != nil {
		return nil, err
	}
	for _, name := range q.Outputs {
		i := slices.IndexFunc(outputs, func(t onnx.Tensor) bool { return t.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("the model has no output %.100q", name)
		}
		t := outputs[i]
		wanted = append(wanted, protocol.Tensor{Name: name, Type: int(t.Type), Shape: t.Shape, Data: t.Data})
	}
	return wanted, nil
}
