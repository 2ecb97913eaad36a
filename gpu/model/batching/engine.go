// Package batching implements continuous batching over a paged KV cache.
//
// Sequences join and leave the batch between any two decode steps. The output of a sequence depends only on its
// request, and not on other sequences, the prefix cache, speculative decoding, how the model is divided into stages, or
// the replica that began it. No type is safe for concurrent use.
package batching

import (
	"slices"

	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/protocol"
)

// prefillChunk limits how many prompt tokens are processed in one step while other sequences are decoding, so that a
// long prompt does not stall them (chunked prefill).
const prefillChunk = 66

// An Engine schedules the sequences of one model.
type Engine struct {
	// Written counts the generated tokens of all sequences.
	Written uint64
	// Speculation configures speculative decoding. It must not change after the first call.
	Speculation Speculation
	// Drafted counts the tokens that speculative decoding has proposed, and Accepted those that were right.
	Drafted, Accepted uint64

	model     *llm.Batch
	template  chattemplate.Template
	cache     *pagedKVCache
	sequences []*sequence // in order of arrival
	progress  map[*sequence]*progress
	events    []protocol.Event
	replyDue  bool     // a sequence has produced its first token or ended, so the reply is due
	lastCall  uint64   // number of the latest call
	pieces    []string // text of each token; filled when a grammar first needs it
	guestWork func() uint64
	counted   uint64 // work already attributed to sequences
	share     uint64 // weights the engine's work; see protocol.MicroBatch

	uploads  uploads
	encoding *span // the span that the vision tower is working on
	split    bool  // whether passes must fit in messages to other stages

	claimed []int32 // the output of the sequence that Verify examines, which replaces all guesses
}

// A progress holds the scheduler's state of a sequence that has KV cache pages.
type progress struct {
	awaited *pass // the pass that will give the sequence's next logits, while that is in other stages
	lookup  promptLookup
	drafter draftState
}

// New returns an engine for the model. The callback returns the cumulative CPU work of the Wasm module itself, which
// is billed in addition to the device's work.
func New(model *llm.Batch, guestWork func() uint64) *Engine {
	e := &Engine{
		model: model, template: chattemplate.New(model.Tokenizer), cache: newPagedKVCache(model),
		guestWork: guestWork, progress: map[*sequence]*progress{}, share: protocol.FullShare,
	}
	e.takeWork()
	return e
}

// takeWork returns the work done since it was last called.
func (e *Engine) takeWork() uint64 {
	before := e.counted
	e.counted = e.model.Picos/1000 + e.guestWork()
	if draft := e.Speculation.Draft; draft != nil {
		e.counted += draft.Picos / 1000
	}
	return weigh(e.counted-before, e.share)
}

func weigh(work, share uint64) uint64 {
	return work/protocol.FullShare*share + work%protocol.FullShare*share/protocol.FullShare
}

// Err returns the first device error.
func (e *Engine) Err() error {
	if draft := e.Speculation.Draft; draft != nil && draft.Err != nil {
		return draft.Err
	}
	return e.model.Err
}

// Answer handles one call from the server and returns the reply. The caller must then check Err, because the reply is
// invalid after a device error.
func (e *Engine) Answer(c protocol.Call) protocol.Reply {
	if !e.receive(c) {
		return protocol.Reply{}
	}
	for i := 0; i < c.Steps && !e.replyDue && len(e.sequences) > 0; i++ {
		e.step()
	}
	return e.reply()
}

// receive cancels and starts the sequences of a call. It reports false for a delayed call, which it ignores.
func (e *Engine) receive(c protocol.Call) bool {
	if c.Number <= e.lastCall {
		return false
	}
	e.lastCall = c.Number
	if c.Reset {
		e.events = nil
	}
	e.replyDue = len(e.events) > 0
	e.remove(func(seq *sequence) bool { return c.Reset || slices.Contains(c.Cancel, seq.id) })
	e.uploads.receive(c, e.start)
	return true
}

// reply takes as many events as fit in a message.
func (e *Engine) reply() protocol.Reply {
	n := 0
	for size := 0; n < len(e.events); n++ {
		if size += e.events[n].Size(); size > protocol.MaxBytes && n > 0 {
			break
		}
	}
	reply := protocol.Reply{Events: e.events[:n]}
	e.events = e.events[n:]
	return reply
}

func (e *Engine) remove(gone func(*sequence) bool) {
	e.sequences = slices.DeleteFunc(e.sequences, func(seq *sequence) bool {
		if gone(seq) {
			e.release(seq)
		}
		return gone(seq)
	})
}

// release frees the KV cache of a sequence, which starts again if it is scheduled.
func (e *Engine) release(seq *sequence) {
	e.cache.release(seq)
	delete(e.progress, seq)
}

// step decodes one token for each sequence that is past its prompt, and prefills a chunk for the others.
func (e *Engine) step() {
	decoding, prefilling := e.runnable()
	rows := e.model.Rows()
	if len(decoding) > 0 {
		rows = min(rows, prefillChunk)
	}
	for i, sequences := range [][]*sequence{decoding, e.encodeImages(prefilling)} {
		if len(sequences) > 0 {
			p := e.plan(sequences, rows, i == 1)
			e.model.Forward(p.chunks, p.prefill)
			e.complete(p, 0)
		}
	}
	e.remove(func(seq *sequence) bool { return seq.ended })
}

// runnable returns the scheduled sequences that wait neither for logits nor for a page that another one computes.
func (e *Engine) runnable() (decoding, prefilling []*sequence) {
	for _, seq := range e.schedule() {
		if e.progress[seq] == nil {
			e.progress[seq] = &progress{}
		}
		switch {
		case e.progress[seq].awaited != nil:
		case seq.computed >= seq.promptLen:
			decoding = append(decoding, seq)
		case !slices.ContainsFunc(prefilling, seq.sharesNextPage):
			prefilling = append(prefilling, seq)
		}
	}
	return decoding, prefilling
}

// schedule reserves KV cache pages and returns the sequences that can run in this step. When pages run out, it
// preempts the newest sequences, which are recomputed later.
func (e *Engine) schedule() []*sequence {
	n := 0
	for ; n < min(len(e.sequences), e.model.Room.Texts); n++ {
		seq, spare := e.sequences[n], 0
		if len(seq.pages) == 0 {
			// Admit a new sequence only if one free page remains for each running sequence. Otherwise the new
			// sequence would be preempted right away.
			spare = n
		}
		for last := len(e.sequences) - 1; !e.cache.reserve(seq, spare); last-- {
			e.release(e.sequences[last])
			if last == n {
				return e.sequences[:n]
			}
		}
	}
	return e.sequences[:n]
}

func (e *Engine) emit(seq *sequence, ev protocol.Event) {
	ev.ID, ev.Prompt, ev.Seen, ev.Cached, ev.Work = seq.id, seq.promptLen, min(seq.charged, seq.promptLen),
		seq.cached, seq.work
	seq.work, seq.ended = 0, ev.Kind >= protocol.Stopped
	e.events, e.replyDue = append(e.events, ev), e.replyDue || seq.ended || len(seq.tokens) == seq.promptLen+1
}
