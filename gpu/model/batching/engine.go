// Package batching implements continuous batching over a paged KV cache.
//
// Sequences join and leave the batch between any two decode steps. The output of a sequence depends only on its
// request, and not on other sequences, the prefix cache or the replica that began it. An Engine is not safe for
// concurrent use.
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

	model     *llm.Batch
	template  chattemplate.Template
	cache     *pagedKVCache
	sequences []*sequence // in order of arrival
	events    []protocol.Event
	replyDue  bool     // a sequence has produced its first token or ended, so the reply is due
	lastCall  uint64   // number of the latest call
	pieces    []string // text of each token; filled when a grammar first needs it
	guestWork func() uint64
	counted   uint64 // work already attributed to sequences
}

// New returns an engine for the model. The callback returns the cumulative CPU work of the Wasm module itself, which
// is billed in addition to the device's work.
func New(model *llm.Batch, guestWork func() uint64) *Engine {
	e := &Engine{
		model: model, template: chattemplate.New(model.Tokenizer), cache: newPagedKVCache(llm.Pages(model.Room.Cache)),
		guestWork: guestWork,
	}
	e.takeWork()
	return e
}

// takeWork returns the work done since it was last called.
func (e *Engine) takeWork() uint64 {
	before := e.counted
	e.counted = e.model.Picos/1000 + e.guestWork()
	return e.counted - before
}

// Answer handles one call from the server and returns the reply. The caller must then check the model's Err field,
// because the reply is invalid after a device error.
func (e *Engine) Answer(c protocol.Call) protocol.Reply {
	if c.Number <= e.lastCall {
		return protocol.Reply{}
	}
	if e.lastCall = c.Number; c.Reset {
		e.events = nil
	}
	e.replyDue = len(e.events) > 0
	e.remove(func(seq *sequence) bool { return c.Reset || slices.Contains(c.Cancel, seq.id) })
	for _, s := range c.Start {
		e.start(s)
	}
	for i := 0; i < c.Steps && !e.replyDue && len(e.sequences) > 0; i++ {
		e.step()
	}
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
			e.cache.release(seq)
		}
		return gone(seq)
	})
}

// step decodes one token for each sequence that is past its prompt, and prefills a chunk for the others.
func (e *Engine) step() {
	var decoding, prefilling []*sequence
	for _, seq := range e.schedule() {
		if seq.computed >= seq.promptLen {
			decoding = append(decoding, seq)
		} else if !slices.ContainsFunc(prefilling, seq.sharesNextPage) {
			prefilling = append(prefilling, seq)
		}
	}
	rows := e.model.Rows()
	if len(decoding) > 0 {
		rows = min(rows, prefillChunk)
	}
	e.forward(decoding, rows, false)
	e.forward(prefilling, rows, true)
	e.remove(func(seq *sequence) bool { return seq.ended })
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
			if e.cache.release(e.sequences[last]); last == n {
				return e.sequences[:n]
			}
		}
	}
	return e.sequences[:n]
}

// forward runs one forward pass, dividing the token budget evenly among the sequences. It then samples a new token
// for each sequence that has no input tokens left to process.
func (e *Engine) forward(sequences []*sequence, rows int, prefill bool) {
	if len(sequences) == 0 {
		return
	}
	slices.SortStableFunc(sequences, func(seq, b *sequence) int { return seq.pending() - b.pending() })
	chunks, used := make([]llm.Chunk, len(sequences)), 0
	for i, seq := range sequences {
		n := min(seq.pending(), max(1, (rows-used)/(len(sequences)-i)))
		chunks[i] = llm.Chunk{
			Tokens: seq.tokens[seq.computed:][:n], Position: seq.computed, Pages: seq.pages,
			Last: seq.computed+n == len(seq.tokens),
		}
		used += n
	}
	e.model.Forward(chunks, prefill)
	each := e.takeWork() / uint64(used)
	var ready []*sequence
	for i, seq := range sequences {
		from := seq.computed
		seq.computed += len(chunks[i].Tokens)
		fresh := max(0, seq.computed-max(from, seq.charged))
		seq.work, seq.charged = seq.work+each*uint64(fresh), max(seq.charged, seq.computed)
		e.cache.publish(seq, from)
		if chunks[i].Last {
			ready = append(ready, seq)
		} else if fresh > 0 {
			e.emit(seq, protocol.Event{Kind: protocol.Read})
		}
	}
	if len(ready) > 0 {
		e.sample(ready)
	}
}

func (e *Engine) emit(seq *sequence, ev protocol.Event) {
	ev.ID, ev.Prompt, ev.Seen, ev.Cached, ev.Work = seq.id, seq.promptLen, min(seq.computed, seq.promptLen),
		seq.cached, seq.work
	seq.work, seq.ended = 0, ev.Kind >= protocol.Stopped
	e.events, e.replyDue = append(e.events, ev), e.replyDue || seq.ended || len(seq.tokens) == seq.promptLen+1
}
