package batching

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/protocol"
)

// sample draws the next token of each sequence from its row of logits.
func (e *Engine) sample(sequences []*sequence) {
	requests := make([]llm.SampleRequest, len(sequences))
	for row, seq := range sequences {
		if tokens, bias := seq.logitBias(); len(tokens) > 0 {
			e.model.Bias(row, tokens, bias)
		}
		s := seq.Sampling
		requests[row] = llm.SampleRequest{
			Choice: llm.SamplingParams{Temperature: s.Temperature, TopP: s.TopP, Seed: s.Seed}, Row: row,
			Position: len(seq.tokens), TopK: s.TopK,
		}
	}
	tokens := e.model.Sample(requests...)
	each := e.takeWork() / uint64(len(sequences))
	for row, seq := range sequences {
		ev := e.accept(seq, requests[row], tokens[row])
		seq.work += each + e.takeWork()
		e.emit(seq, ev)
		if !seq.ended {
			e.finishIfDone(seq)
		}
	}
}

func (seq *sequence) logitBias() (tokens []int32, bias []float32) {
	s := &seq.Sampling
	for token, n := range seq.counts {
		tokens, bias = append(tokens, token), append(bias, s.Bias[token]-s.Presence-float32(s.Frequency*float32(n)))
	}
	for token, v := range s.Bias {
		if seq.counts[token] == 0 {
			tokens, bias = append(tokens, token), append(bias, v)
		}
	}
	return tokens, bias
}

// accept applies the grammar to a sampled token, appends it to the sequence and returns the resulting event.
func (e *Engine) accept(seq *sequence, d llm.SampleRequest, token int32) (ev protocol.Event) {
	defer func() { // A bug that one request triggers must not end the others.
		if p := recover(); p != nil {
			ev = invalid(fmt.Errorf("the request cannot be processed: %v", p))
		}
	}()
	if len(seq.forced) > 0 {
		token = seq.forced[0]
	}
	if seq.Embed {
		return protocol.Event{Kind: protocol.Embedded, Vector: e.model.Hidden(d.Row)}
	}
	// Use rejection sampling for the grammar. Masking the whole vocabulary is expensive and most sampled tokens are
	// valid, so the mask is built only after an invalid token.
	if seq.grammar != nil && !e.grammarAllows(seq, token, e.tokenText(token)) {
		e.model.Bias(d.Row, nil, e.grammarMask(seq))
		d.Seed = ^d.Seed
		if token = e.model.Sample(d)[0]; !e.grammarAllows(seq, token, e.tokenText(token)) {
			return invalid(cmp.Or(seq.grammar.Err(),
				errors.New("no token can continue the output under the JSON schema; simplify the schema")))
		}
	}
	if e.model.Tokenizer.Ends(token) {
		return protocol.Event{Kind: protocol.Stopped}
	}
	ev = protocol.Event{Kind: protocol.Wrote, Token: token, Text: []byte(e.tokenText(token))}
	if seq.Logprobs > 0 {
		tokens, logs := e.model.Logprobs(d.Row, token, seq.Logprobs-1)
		for i, t := range tokens {
			ev.Odds = append(ev.Odds, protocol.Logprob{Text: []byte(e.tokenText(t)), Logprob: logs[i]})
		}
	}
	e.appendToken(seq, token)
	e.Written++
	return ev
}

func (e *Engine) grammarAllows(seq *sequence, token int32, piece string) bool {
	if e.model.Tokenizer.Ends(token) {
		return seq.grammar.Accepting()
	}
	return piece != "" && seq.grammar.After(piece) != nil
}

// grammarMask returns a logit bias that excludes every token that the grammar rejects.
func (e *Engine) grammarMask(seq *sequence) []float32 {
	for len(e.pieces) < e.model.Vocab {
		e.pieces = append(e.pieces, e.tokenText(int32(len(e.pieces))))
	}
	mask := make([]float32, len(e.pieces))
	for token, allowed := range seq.grammar.Allowed(e.pieces) {
		if e.model.Tokenizer.Ends(int32(token)) {
			allowed = seq.grammar.Accepting()
		}
		if !allowed {
			mask[token] = float32(math.Inf(-1))
		}
	}
	return mask
}
