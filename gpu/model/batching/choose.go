package batching

import (
	"math"

	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/protocol"
)

// choose goes on with answers by the rows that the model has left for them.
func (e *Engine) choose(answers []*answer) {
	draws := make([]llm.SampleRequest, len(answers))
	for row, a := range answers {
		if tokens, by := a.bias(); len(tokens) > 0 {
			e.model.Bias(row, tokens, by)
		}
		s := a.Sampling
		draws[row] = llm.SampleRequest{Choice: llm.SamplingParams{Temperature: s.Temperature, TopP: s.TopP, Seed: s.Seed}, Row: row, Position: len(a.tokens), TopK: s.TopK}
	}
	tokens := e.model.Sample(draws...)
	each := e.work() / uint64(len(answers))
	for row, a := range answers {
		ev := e.next(a, draws[row], tokens[row])
		a.work += each + e.work()
		if e.tell(a, ev); !a.ended {
			e.end(a)
		}
	}
}

func (a *answer) bias() (tokens []int32, by []float32) {
	s := &a.Sampling
	for token, n := range a.counts {
		tokens, by = append(tokens, token), append(by, s.Bias[token]-s.Presence-float32(s.Frequency*float32(n)))
	}
	for token, v := range s.Bias {
		if a.counts[token] == 0 {
			tokens, by = append(tokens, token), append(by, v)
		}
	}
	return tokens, by
}

// next makes of the token that was drawn an answer's next event.
func (e *Engine) next(a *answer, d llm.SampleRequest, token int32) protocol.Event {
	if a.Embed {
		return protocol.Event{Kind: protocol.Embedded, Vector: e.model.Hidden(d.Row)}
	}
	// Most draws fit a grammar, which spares trying the whole vocabulary.
	if a.grammar != nil && !e.fits(a, token, e.piece(token)) {
		e.model.Bias(d.Row, nil, e.mask(a))
		d.Seed = ^d.Seed
		if token = e.model.Sample(d)[0]; !e.fits(a, token, e.piece(token)) {
			return protocol.Event{Kind: protocol.Invalid, Text: []byte("no token goes on as the JSON schema wants: simplify it")}
		}
	}
	if e.model.Tokenizer.Ends(token) {
		return protocol.Event{Kind: protocol.Stopped}
	}
	ev := protocol.Event{Kind: protocol.Wrote, Token: token, Text: []byte(e.piece(token))}
	if a.Logprobs > 0 {
		tokens, logs := e.model.Logprobs(d.Row, token, a.Logprobs-1)
		for i, t := range tokens {
			ev.Odds = append(ev.Odds, protocol.Odds{Text: []byte(e.piece(t)), Logprob: logs[i]})
		}
	}
	e.write(a, token)
	e.Written++
	return ev
}

func (e *Engine) fits(a *answer, token int32, piece string) bool {
	if e.model.Tokenizer.Ends(token) {
		return a.grammar.Whole()
	}
	return piece != "" && a.grammar.After(piece) != nil
}

// mask is the bias that leaves only the tokens that fit.
func (e *Engine) mask(a *answer) []float32 {
	for len(e.pieces) < e.model.Vocab {
		e.pieces = append(e.pieces, e.piece(int32(len(e.pieces))))
	}
	mask := make([]float32, len(e.pieces))
	for token, piece := range e.pieces {
		if !e.fits(a, int32(token), piece) {
			mask[token] = float32(math.Inf(-1))
		}
	}
	return mask
}
