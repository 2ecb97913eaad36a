package batching

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"idlemesh/gpu/model/grammar"
	"idlemesh/gpu/model/protocol"
	"idlemesh/gpu/model/tokenizer"
)

// An answer is a request under way.
type answer struct {
	protocol.Request
	id       uint64
	tokens   []int32 // the prompt, then what was written
	prompt   int     // how many are the prompt
	seen     int     // are in pages
	cached   int     // were found there
	paid     int     // were counted as work once
	pages    []int32
	prefixes []prefix // of the pages that can be shared
	grammar  *grammar.State
	counts   map[int32]int // of tokens written, where there are penalties
	work     uint64        // not yet told
	ended    bool
}

// unseen is how many tokens of one kind, prompt or written, are next to compute.
func (a *answer) unseen() int {
	if a.seen < a.prompt {
		return a.prompt - a.seen
	}
	return len(a.tokens) - a.seen
}

func (e *Engine) start(s protocol.Start) {
	a := &answer{id: s.ID, counts: map[int32]int{}}
	err := e.read(a, s)
	if work := e.work(); len(s.Written) == 0 {
		a.work = work
	}
	switch most := e.model.Room.Context; {
	case err != nil:
		e.tell(a, protocol.Event{Kind: protocol.Invalid, Text: fmt.Appendf(nil, "%.500v", err)})
	case a.prompt >= most:
		e.tell(a, protocol.Event{Kind: protocol.TooLong,
			Text: fmt.Appendf(nil, "this model's maximum context length is %d tokens, and the prompt has %d: shorten it", most, a.prompt)})
	case !e.end(a):
		a.prefixes = prefixes(a.Owner, a.tokens[:a.prompt-1]) // the last is computed for its logits
		e.answers = append(e.answers, a)
	}
}

// read brings a to where s says that it is.
func (e *Engine) read(a *answer, s protocol.Start) (err error) {
	if a.Request, err = protocol.Decode[protocol.Request](s.Request); err != nil {
		return err
	}
	if a.tokens, err = e.encode(a.Request); err != nil {
		return err
	}
	if a.prompt = len(a.tokens); a.prompt == 0 {
		return errors.New("the prompt is empty")
	}
	biased, _ := a.bias()
	for _, token := range slices.Concat(a.tokens, s.Written, biased) {
		if token < 0 || int(token) >= e.model.Vocab {
			return fmt.Errorf("this model has no token %d: send text, or tokens below %d", token, e.model.Vocab)
		}
	}
	if len(a.Schema) > 0 {
		if a.grammar, err = grammar.Compile(a.Schema); err != nil {
			return err
		}
	}
	for _, token := range s.Written {
		a.paid = len(a.tokens)
		e.write(a, token)
	}
	return nil
}

func (e *Engine) encode(r protocol.Request) (tokens []int32, err error) {
	if len(r.Tokens) > 0 {
		return r.Tokens, nil
	}
	if len(r.Messages) > 0 {
		if r.Text, err = e.template.Prompt(r.Messages, r.Tools, time.Unix(r.Time, 0)); err != nil {
			return nil, err
		}
	}
	t := e.model.Tokenizer
	if t.Begin != tokenizer.None {
		tokens = append(tokens, t.Begin)
	}
	if tokens = append(tokens, t.Encode(r.Text)...); r.Embed && t.AddsEnd {
		tokens = append(tokens, t.End)
	}
	return tokens, nil
}

// piece is the text of a token inside a text.
func (e *Engine) piece(token int32) string {
	t := e.model.Tokenizer
	return t.Decode(t.Begin+1, token)
}

func (e *Engine) write(a *answer, token int32) {
	a.tokens = append(a.tokens, token)
	if a.grammar != nil {
		a.grammar = a.grammar.After(e.piece(token))
	}
	if a.Sampling.Presence != 0 || a.Sampling.Frequency != 0 {
		a.counts[token]++
	}
}

// end ends an answer that can have no more tokens.
func (e *Engine) end(a *answer) bool {
	switch {
	case a.grammar != nil && a.grammar.Ended():
		e.tell(a, protocol.Event{Kind: protocol.Stopped})
	case len(a.tokens) >= e.model.Room.Context, a.MaxTokens > 0 && len(a.tokens)-a.prompt >= a.MaxTokens:
		e.tell(a, protocol.Event{Kind: protocol.Cut})
	}
	return a.ended
}
