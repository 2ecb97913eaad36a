package batching

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/grammar"
	"idlemesh/gpu/model/protocol"
	"idlemesh/gpu/model/tokenizer"
)

// A sequence is a request in progress.
type sequence struct {
	protocol.Request
	id        uint64
	tokens    []int32 // the prompt, followed by the generated tokens
	promptLen int
	spans     []*span
	computed  int // tokens whose keys and values are in the KV cache
	cached    int // prompt tokens that came from the prefix cache
	charged   int // tokens whose work has been charged; recomputing them is free
	pages     []int32
	window    windowTable
	prefixes  []prefixHash // hashes of the prompt pages that other sequences can share
	state     int32        // slot with the recurrent state after the computed tokens
	branch    int          // tokens at the start of the prompt whose pages are in the prefix cache
	grammar   *grammar.State
	counts    map[int32]int // occurrences of each generated token, if penalties apply
	work      uint64        // work not yet reported in an event
	forced    []int32       // tokens that must come next, to end the reasoning
	ended     bool
}

// pending returns how many tokens to add to the KV cache next. During prefill, this is the rest of the prompt.
// Afterwards, it is the generated tokens that are not in the cache yet.
func (seq *sequence) pending() int {
	if seq.computed < seq.promptLen {
		return seq.promptLen - seq.computed
	}
	return len(seq.tokens) - seq.computed
}

func (e *Engine) start(s protocol.Start, pixels []byte) {
	seq := &sequence{id: s.ID, counts: map[int32]int{}}
	err := e.restore(seq, s, pixels)
	work := e.takeWork()
	if len(s.Written) == 0 {
		seq.work = work
	}
	switch limit := e.model.Room.Context; {
	case errors.Is(err, errTooLong):
		e.emit(seq, protocol.Event{Kind: protocol.TooLong, Text: []byte(err.Error())})
	case err != nil:
		e.emit(seq, invalid(err))
	case seq.Options.Count:
		e.emit(seq, protocol.Event{Kind: protocol.Stopped})
	case seq.promptLen >= limit:
		e.emit(seq, protocol.Event{Kind: protocol.TooLong,
			Text: fmt.Appendf(nil,
				"this model's maximum context length is %d tokens, and the prompt has %d; shorten it",
				limit, seq.promptLen)})
	case !e.finishIfDone(seq):
		// The last prompt token never comes from the prefix cache, because its logits are needed for sampling.
		seq.prefixes = hashPrefixes(fmt.Sprint(seq.Options.Adapter, " ", seq.Owner), seq.tokens[:seq.promptLen-1])
		seq.hashImages()
		e.sequences = append(e.sequences, seq)
	}
}

func invalid(err error) protocol.Event {
	return protocol.Event{Kind: protocol.Invalid, Text: fmt.Appendf(nil, "%.500v", err)}
}

// restore decodes the request into seq and replays the tokens that were already generated.
func (e *Engine) restore(seq *sequence, s protocol.Start, pixels []byte) (err error) {
	defer func() { // A bug that one request triggers must not end the others.
		if p := recover(); p != nil {
			err = fmt.Errorf("the request cannot be processed: %v", p)
		}
	}()
	if seq.Request, err = protocol.Decode[protocol.Request](s.Request); err != nil {
		return err
	}
	if err := e.encodePrompt(seq, pixels); err != nil {
		return err
	}
	seq.Text, seq.Messages, seq.Tools = "", nil, nil // A batch of long prompts would fill the module's memory.
	if seq.promptLen = len(seq.tokens); seq.promptLen == 0 {
		return errors.New("the prompt is empty")
	}
	if !e.model.HasAdapter(seq.Options.Adapter) {
		return fmt.Errorf("this replica has no adapter %d", seq.Options.Adapter)
	}
	biased, _ := seq.logitBias()
	for _, token := range slices.Concat(seq.tokens, s.Written, biased) {
		if token < 0 || int(token) >= e.model.Vocab {
			return fmt.Errorf("this model has no token %d; send text, or token IDs below %d", token, e.model.Vocab)
		}
	}
	if seq.grammar, err = compileGrammar(seq.Request); err != nil {
		return err
	}
	for _, token := range s.Written {
		seq.charged = len(seq.tokens)
		before := seq.grammar
		e.appendToken(seq, token)
		if before != nil && seq.grammar == nil {
			return cmp.Or(before.Err(), errors.New("the output so far does not match the grammar"))
		}
	}
	return nil
}

func compileGrammar(r protocol.Request) (*grammar.State, error) {
	var steps []grammar.Step
	switch {
	case len(r.Options.Grammar) > 0:
		if err := json.Unmarshal(r.Options.Grammar, &steps); err != nil {
			return nil, err
		}
		return grammar.CompileSteps(steps)
	case len(r.Schema) > 0:
		return grammar.Compile(r.Schema)
	}
	return nil, nil
}

var errTooLong = errors.New("shorten it")

// checkLength refuses a text that is far too long, without tokenizing all of it while other sequences wait.
func (e *Engine) checkLength(r protocol.Request) error {
	const bytesPerToken, slack = 8, 64 // The slack covers tokens that the end of the prefix cuts apart.
	limit := e.model.Room.Context
	if most := protocol.MaxPromptBytes(limit); len(r.Text) > most { // A template can make a prompt much longer.
		return fmt.Errorf("the prompt exceeds %d KiB after the chat template; %w", most>>10, errTooLong)
	}
	if n := bytesPerToken * limit; !r.Options.Count && len(r.Text) > 2*n &&
		len(e.model.Tokenizer.Encode(r.Text[:n])) > limit+slack {
		return fmt.Errorf("this model's maximum context length is %d tokens, and the prompt has more; %w",
			limit, errTooLong)
	}
	return nil
}

func (e *Engine) encode(r protocol.Request, images []*image) (tokens []int32, err error) {
	if len(r.Tokens) > 0 {
		return r.Tokens, nil
	}
	if len(r.Messages) > 0 {
		if r.Text, err = e.template.Render(chattemplate.Input{
			Messages: r.Messages, Tools: r.Tools, Now: time.Unix(r.Time, 0),
			Variables: r.Options.Variables, NoReply: r.Options.NoReply, CutAt: r.Options.CutAt,
		}); err != nil {
			return nil, err
		}
	}
	if r.Text, err = e.markUpImages(r.Text, images); err != nil {
		return nil, err
	}
	if err := e.checkLength(r); err != nil {
		return nil, err
	}
	t := e.model.Tokenizer
	if t.Begin != tokenizer.None {
		tokens = append(tokens, t.Begin)
	}
	tokens = append(tokens, t.Encode(r.Text)...)
	if r.Embed && t.AddsEnd {
		tokens = append(tokens, t.End)
	}
	return tokens, nil
}

// tokenText returns the text of a token in the middle of a sequence.
func (e *Engine) tokenText(token int32) string {
	t := e.model.Tokenizer
	return t.Decode(t.Begin+1, token)
}

func (e *Engine) appendToken(seq *sequence, token int32) {
	seq.tokens = append(seq.tokens, token)
	if seq.grammar != nil {
		seq.grammar = seq.grammar.After(e.tokenText(token))
	}
	if seq.Sampling.Presence != 0 || seq.Sampling.Frequency != 0 {
		seq.counts[token]++
	}
	if len(seq.forced) > 0 {
		seq.forced = seq.forced[1:]
	} else if limit := seq.Options.Thought; limit != nil && len(seq.tokens)-seq.promptLen == limit.Tokens {
		seq.forced = e.endOfThought(seq.tokens[seq.promptLen:], limit)
	}
}

// endOfThought returns the tokens that end the reasoning, or none if the output is not within it.
func (e *Engine) endOfThought(output []int32, limit *protocol.ThoughtLimit) []int32 {
	var b strings.Builder
	for _, token := range output {
		b.WriteString(e.tokenText(token))
	}
	text := strings.TrimSpace(b.String())
	if !strings.HasPrefix(text, limit.Begin) || strings.Contains(text, limit.End) {
		return nil
	}
	return e.model.Tokenizer.Encode("\n" + limit.End)
}

// finishIfDone ends a sequence that cannot take another token, and reports whether the sequence has ended.
func (e *Engine) finishIfDone(seq *sequence) bool {
	switch {
	case seq.grammar != nil && seq.grammar.Ended():
		e.emit(seq, protocol.Event{Kind: protocol.Stopped})
	case len(seq.tokens) >= e.model.Room.Context, seq.MaxTokens > 0 && len(seq.tokens)-seq.promptLen >= seq.MaxTokens:
		e.emit(seq, protocol.Event{Kind: protocol.Cut})
	}
	return seq.ended
}
