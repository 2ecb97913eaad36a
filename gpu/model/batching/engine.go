// Package batching writes many answers at once by continuous batching: answers join and leave between
// any two tokens, and share a cache in pages.
//
// An answer follows from its request alone: not from the others, from what is cached, or from where
// it was begun. An Engine is for one goroutine.
package batching

import (
	"slices"

	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/protocol"
)

// sharedRows is how many tokens of prompts a step takes while other answers wait for it.
const sharedRows = 66

// An Engine is a model and the answers under way.
type Engine struct {
	// Written counts the tokens of all answers.
	Written uint64

	model    *llm.Batch
	template chattemplate.Template
	cache    *cache
	answers  []*answer // the oldest first
	events   []protocol.Event
	urgent   bool     // an answer has begun or ended
	call     uint64   // the last one's number
	pieces   []string // the text of each token, once a grammar has wanted them
	ownWork  func() uint64
	counted  uint64 // work that was shared out
}

// New returns an engine. ownWork tells the work so far beside the device's.
func New(model *llm.Batch, ownWork func() uint64) *Engine {
	e := &Engine{model: model, template: chattemplate.New(model.Tokenizer), cache: newCache(llm.Pages(model.Room.Cache)), ownWork: ownWork}
	e.work()
	return e
}

// work returns that since it was last called.
func (e *Engine) work() uint64 {
	before := e.counted
	e.counted = e.model.Picos/1000 + e.ownWork()
	return e.counted - before
}

// Answer does what a call says. The reply holds unless the model has an Err then.
func (e *Engine) Answer(c protocol.Call) protocol.Reply {
	if c.Number <= e.call {
		return protocol.Reply{}
	}
	if e.call = c.Number; c.Reset {
		e.events = nil
	}
	e.urgent = len(e.events) > 0
	e.remove(func(a *answer) bool { return c.Reset || slices.Contains(c.Cancel, a.id) })
	for _, s := range c.Start {
		e.start(s)
	}
	for i := 0; i < c.Steps && !e.urgent && len(e.answers) > 0; i++ {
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

func (e *Engine) remove(gone func(*answer) bool) {
	e.answers = slices.DeleteFunc(e.answers, func(a *answer) bool {
		if gone(a) {
			e.cache.release(a)
		}
		return gone(a)
	})
}

// step gives a token to each answer that is past its prompt, and reads on in the prompts of the others.
func (e *Engine) step() {
	var writing, reading []*answer
	for _, a := range e.place() {
		if a.seen >= a.prompt {
			writing = append(writing, a)
		} else if !slices.ContainsFunc(reading, a.sharesNextPage) {
			reading = append(reading, a)
		}
	}
	rows := e.model.Rows()
	if len(writing) > 0 {
		rows = min(rows, sharedRows)
	}
	e.forward(writing, rows, false)
	e.forward(reading, rows, true)
	e.remove(func(a *answer) bool { return a.ended })
}

// place returns the answers that have pages for all their tokens. Where pages run out the youngest
// give theirs up, and are computed again when there is room.
func (e *Engine) place() []*answer {
	n := 0
	for ; n < min(len(e.answers), e.model.Room.Texts); n++ {
		a, spare := e.answers[n], 0
		if len(a.pages) == 0 {
			spare = n // lest it be the next to go
		}
		for last := len(e.answers) - 1; !e.cache.grow(a, spare); last-- {
			if e.cache.release(e.answers[last]); last == n {
				return e.answers[:n]
			}
		}
	}
	return e.answers[:n]
}

// forward shares rows evenly among answers, and gives those that are through their next token.
func (e *Engine) forward(answers []*answer, rows int, prompts bool) {
	if len(answers) == 0 {
		return
	}
	slices.SortStableFunc(answers, func(a, b *answer) int { return a.unseen() - b.unseen() })
	runs, used := make([]llm.Chunk, len(answers)), 0
	for i, a := range answers {
		n := min(a.unseen(), max(1, (rows-used)/(len(answers)-i)))
		runs[i] = llm.Chunk{Tokens: a.tokens[a.seen:][:n], Position: a.seen, Pages: a.pages, Last: a.seen+n == len(a.tokens)}
		used += n
	}
	e.model.Forward(runs, prompts)
	each := e.work() / uint64(used)
	var through []*answer
	for i, a := range answers {
		from := a.seen
		a.seen += len(runs[i].Tokens)
		fresh := max(0, a.seen-max(from, a.paid))
		a.work, a.paid = a.work+each*uint64(fresh), max(a.paid, a.seen)
		e.cache.publish(a, from)
		if runs[i].Last {
			through = append(through, a)
		} else if fresh > 0 {
			e.tell(a, protocol.Event{Kind: protocol.Read})
		}
	}
	if len(through) > 0 {
		e.choose(through)
	}
}

func (e *Engine) tell(a *answer, ev protocol.Event) {
	ev.ID, ev.Prompt, ev.Seen, ev.Cached, ev.Work = a.id, a.prompt, min(a.seen, a.prompt), a.cached, a.work
	a.work, a.ended = 0, ev.Kind >= protocol.Stopped
	e.events, e.urgent = append(e.events, ev), e.urgent || a.ended || len(a.tokens) == a.prompt+1
}
