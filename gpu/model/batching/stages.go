package batching

import (
	"cmp"
	"fmt"
	"slices"

	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/protocol"
)

// A Head runs an Engine whose model holds only the head stage of a pipeline. It keeps one micro-batch in flight for
// each stage, so that the stages work at the same time.
type Head struct {
	*Engine
	stages   int
	inFlight map[uint64][]*pass
	issued   uint64 // number of the latest micro-batch
}

// NewHead returns the head of a pipeline with the given number of stages, including itself.
func NewHead(e *Engine, stages int) (*Head, error) {
	if m := e.model; 4*m.Dim+e.chunkSize(llm.Pages(m.Room.Context)) > protocol.MaxBytes {
		return nil, fmt.Errorf("a context of %d tokens is too long for a split model", m.Room.Context)
	}
	return &Head{Engine: e, stages: stages, inFlight: map[uint64][]*pass{}}, nil
}

// chunkSize returns an upper bound on the encoded size of a chunk in bytes, without its activations.
func (e *Engine) chunkSize(pages int) int {
	if e.model.Window.Pages > 0 {
		const forTheirNumber = 2
		pages += e.cache.window.mostPages(pages+1) + forTheirNumber
	}
	return 66 + 5*(pages+1)
}

// AnswerHead is like Engine.Answer for a head whose other stages are separate jobs.
func (h *Head) AnswerHead(q protocol.HeadCall, c protocol.Call) (r protocol.HeadReply) {
	h.share = q.Share
	h.split = true
	if !h.receive(c) {
		return protocol.HeadReply{Reply: protocol.Encode(protocol.Reply{})}
	}
	if q.Restart || c.Reset {
		h.restart()
	}
	h.finish(q.Done)
	r.Reply = protocol.Encode(h.reply())
	r.Next = h.issue(protocol.MaxBytes - len(r.Reply))
	decoding, prefilling := h.runnable()
	r.More = len(h.events) > 0 || len(h.inFlight) < h.stages && len(decoding)+len(prefilling) > 0
	return r
}

// restart forgets everything that depends on the KV caches of other stages. The sequences are then recomputed for free.
func (h *Head) restart() {
	for _, seq := range h.sequences {
		h.release(seq)
	}
	h.cache.forgetPrefixes()
	clear(h.inFlight)
}

// finish samples from a micro-batch that has passed all stages.
func (h *Head) finish(done protocol.MicroBatch) {
	passes := h.inFlight[done.Number]
	delete(h.inFlight, done.Number)
	if passes != nil && len(passes) != len(done.Passes) {
		h.model.Err = cmp.Or(h.model.Err, fmt.Errorf("a stage returned %d passes for %d", len(done.Passes),
			len(passes)))
		return
	}
	for i, p := range passes {
		h.model.FinishPass(p.chunks, done.Passes[i].Activations)
		if h.model.Err == nil {
			h.complete(p, done.Passes[i].Work)
		}
	}
	h.remove(func(seq *sequence) bool { return seq.ended })
}

// issue runs the head's layers for a new micro-batch of at most size bytes. Its Number is zero if there is none.
func (h *Head) issue(size int) (next protocol.MicroBatch) {
	if len(h.inFlight) >= h.stages {
		return next
	}
	decoding, prefilling := h.runnable()
	active := 0
	for seq := range h.progress {
		if seq.charged >= seq.promptLen {
			active++
		}
	}
	decoding = decoding[:min(len(decoding), max(1, (active+h.stages-1)/h.stages))]
	rows, rowSize := h.model.Rows(), 4*h.model.Dim
	if active > 0 {
		rows = min(rows, prefillChunk)
	}
	var passes []*pass
	for i, sequences := range [][]*sequence{decoding, h.encodeImages(prefilling)} {
		n := 0
		for ; n < len(sequences) && size-h.chunkSize(len(sequences[n].pages)) >= (n+1)*rowSize; n++ {
			size -= h.chunkSize(len(sequences[n].pages))
		}
		if n > 0 {
			p := h.plan(sequences[:n], min(rows, size/rowSize), i == 1)
			passes, next.Passes, size = append(passes, p), append(next.Passes, h.startPass(p)), size-p.rows*rowSize
		}
	}
	if len(passes) > 0 {
		h.issued++
		next.Number, h.inFlight[h.issued] = h.issued, passes
	}
	return next
}

func (h *Head) startPass(p *pass) protocol.Pass {
	h.model.StartPass(p.chunks, p.prefill)
	out := protocol.Pass{Prefill: p.prefill, Activations: h.model.Activations(p.chunks)}
	for _, c := range p.chunks {
		image := cmp.Or(c.Image, &llm.ImageRows{})
		out.Chunks = append(out.Chunks, protocol.Chunk{
			Position: c.Position, Tokens: len(c.Tokens), Outputs: c.Outputs(),
			Pages: slices.Concat(c.Pages[:llm.Pages(c.Position+len(c.Tokens))], c.WindowPages),
			More: protocol.ChunkOptions{
				FromState: c.State.From, ToState: c.State.To, Adapter: c.Adapter,
				Lag: c.Lag, ImageFirst: image.First, ImageWidth: image.Width, WindowPages: len(c.WindowPages),
			},
		})
	}
	out.Work = h.takeWork()
	return out
}

// A Stage runs the layers of a pipeline stage other than the head.
type Stage struct {
	model     *llm.Batch
	guestWork func() uint64
	counted   uint64
	batch     protocol.MicroBatch // the latest one
	running   []llm.Chunk         // the chunks of its last pass, until wait has read their activations
}

// NewStage returns a stage for a part of a model. The callback is as in New.
func NewStage(model *llm.Batch, guestWork func() uint64) *Stage {
	return &Stage{model: model, guestWork: guestWork, counted: guestWork()}
}

// Run returns a micro-batch with the activations after the stage's layers. It ignores a delayed micro-batch, whose
// pages may have been reused, and then returns one with the Number zero. The caller must check the model's Err field.
func (s *Stage) Run(b protocol.MicroBatch) protocol.MicroBatch {
	if b.Number < s.batch.Number {
		return protocol.MicroBatch{}
	} else if b.Number == s.batch.Number { // Computing it again would advance recurrent states twice.
		return s.batch
	}
	s.submit(b)
	return s.wait()
}

// submit starts a micro-batch, and returns while the device computes its last pass.
func (s *Stage) submit(b protocol.MicroBatch) {
	s.batch = b
	for i, p := range b.Passes {
		if i > 0 {
			s.collect(&b.Passes[i-1])
		}
		s.running = nil
		for _, c := range p.Chunks[:min(len(p.Chunks), s.model.Room.Texts)] {
			var image *llm.ImageRows
			if c.More.ImageFirst >= 0 && c.More.ImageWidth > 0 {
				image = &llm.ImageRows{First: c.More.ImageFirst, Width: c.More.ImageWidth}
			}
			own := len(c.Pages) - min(max(c.More.WindowPages, 0), len(c.Pages))
			s.running = append(s.running, llm.Chunk{
				Tokens: make([]int32, min(max(c.Tokens, 0), s.model.Rows()+1)), Position: c.Position,
				Pages: c.Pages[:own], WindowPages: c.Pages[own:],
				Last: c.Outputs > 0, Drafts: max(c.Outputs-1, 0), Image: image, Lag: c.More.Lag,
				State: llm.StateSlots{From: c.More.FromState, To: c.More.ToState}, Adapter: c.More.Adapter,
			})
		}
		s.model.ContinuePass(s.running, p.Prefill, p.Activations)
	}
}

func (s *Stage) wait() protocol.MicroBatch {
	if n := len(s.batch.Passes); n > 0 {
		s.collect(&s.batch.Passes[n-1])
	}
	return s.batch
}

func (s *Stage) collect(p *protocol.Pass) {
	before := s.counted
	p.Activations, s.counted = s.model.Activations(s.running), s.model.Picos/1000+s.guestWork()
	p.Work += weigh(s.counted-before, s.batch.Share)
}

// A Pipeline runs all stages of a model in one module, each on its own device.
type Pipeline struct {
	*Head
	others []*Stage
	// The waiting field holds the next micro-batch of each of the others, and then the head's.
	waiting []protocol.MicroBatch
}

// NewPipeline returns a pipeline that consists of the engine's model and further stages.
func NewPipeline(e *Engine, stages []*llm.Batch) (*Pipeline, error) {
	h, err := NewHead(e, 1+len(stages))
	p := &Pipeline{Head: h, waiting: make([]protocol.MicroBatch, 1+len(stages))}
	for _, model := range stages {
		p.others = append(p.others, NewStage(model, func() uint64 { return 0 })) // The engine counts the module's work.
	}
	return p, err
}

// Answer is like Engine.Answer.
func (p *Pipeline) Answer(c protocol.Call) protocol.Reply {
	if !p.receive(c) {
		return protocol.Reply{}
	}
	for i := 0; i < c.Steps*p.stages && !p.replyDue && len(p.sequences) > 0 && p.Err() == nil; i++ {
		for i, s := range p.others {
			s.submit(p.waiting[i])
		}
		p.finish(p.waiting[len(p.others)])
		p.waiting[0] = p.issue(1 << 30)
		p.waiting[0].Share = protocol.FullShare
		for i, s := range p.others {
			p.waiting[i+1] = s.wait()
		}
	}
	return p.reply()
}

// Err returns a device error of any stage.
func (p *Pipeline) Err() error {
	err := p.Head.Err()
	for _, s := range p.others {
		err = cmp.Or(err, s.model.Err)
	}
	return err
}
