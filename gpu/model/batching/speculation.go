package batching

import (
	"cmp"
	"slices"

	"idlemesh/gpu/model/llm"
)

// Speculation configures speculative decoding, in which a pass also verifies some guessed tokens, called a draft. The
// zero value guesses by prompt lookup.
type Speculation struct {
	Off bool
	// Draft is a smaller model with the same vocabulary and limits, or nil. It guesses where prompt lookup cannot. It
	// must be opened without BatchOptions.SlidingWindow.
	Draft *llm.Batch
	// DraftCost is the time of a pass of Draft, as a fraction of the main model's. Zero means an estimate from their
	// sizes.
	DraftCost float64
}

const (
	// rowCost is the time of a further token in a pass, as a fraction of a pass with one token. A module has no real
	// clock, so this is a constant. It was measured on a CPU, where further tokens cost the most.
	rowCost = 0.25
	// maxDraft limits the tokens in a draft.
	maxDraft = 11
)

// addDrafts appends a draft to the chunks of a decode pass for which that is expected to pay, up to a total of spare
// tokens.
func (e *Engine) addDrafts(p *pass, spare int) {
	if e.Speculation.Off {
		return
	}
	// A guess pays if its chance of being accepted is above the tokens that plain decoding makes in the same time.
	n := float64(len(p.sequences))
	plainRate := n / (1 + rowCost*(n-1))
	for i, seq := range p.sequences {
		c := &p.chunks[i]
		limit := min(spare/(len(p.sequences)-i), e.model.Room.Context-len(seq.tokens)-1)
		claimed := e.claimed
		if claimed = claimed[min(len(claimed), len(seq.tokens)-seq.promptLen):]; len(claimed) > 0 {
			limit = min(limit, len(claimed))
		} else if e.cache.isRecurrent() {
			continue // A wrong guess would stay in the state. A wrong claim does no harm, because it ends Verify.
		} else {
			limit = min(limit, maxDraft)
		}
		if seq.MaxTokens > 0 {
			limit = min(limit, seq.promptLen+seq.MaxTokens-len(seq.tokens)-1)
		}
		if !c.Last || limit <= 0 || !e.cache.extend(seq, len(seq.tokens)+limit, len(e.sequences)) {
			continue
		}
		draft := claimed[:min(len(claimed), limit)]
		if len(draft) == 0 {
			draft = e.progress[seq].lookup.draft(seq.tokens, seq.promptLen, limit, plainRate)
		}
		if len(draft) == 0 && e.Speculation.Draft != nil {
			draft = e.runDraftModel(seq, limit, plainRate)
		}
		c.Tokens, c.Drafts, c.Pages = append(c.Tokens, draft...), len(draft), seq.pages
		c.WindowPages = e.cache.window.pagesFor(seq, c)
		p.rows, spare, e.Drafted = p.rows+len(draft), spare-len(draft), e.Drafted+uint64(len(draft))
	}
}

// A hitRate estimates the probability that a guess is right, mostly from recent guesses.
type hitRate struct{ hits, tries float64 }

func (h *hitRate) observe(hit bool) {
	const decay = 0.96
	h.hits = decay * h.hits
	h.tries = decay*h.tries + 1
	if hit {
		h.hits++
	}
}

// estimate returns the posterior mean, for a prior that is worth four guesses.
func (h hitRate) estimate(prior float64) float64 { return (h.hits + 4*prior) / (h.tries + 4) }

// A draftState is the state of the draft model for one sequence. The draft model's KV cache has the same page numbers
// as the main one, and prompts are prefilled into both, so the prefix cache serves both.
type draftState struct {
	computed int     // tokens in the draft model's KV cache that are known to be right
	guesses  []int32 // the last draft, which followed those tokens
	rate     hitRate
	// While drafts do not pay, the model makes only one guess, at sequence lengths that are ever further apart.
	probeAt, pause int
}

func (e *Engine) prefillDraftModel(p *pass) {
	if e.Speculation.Off || e.Speculation.Draft == nil {
		return
	}
	for _, c := range p.chunks {
		e.feedDraftModel(llm.Chunk{Tokens: c.Tokens, Position: c.Position, Pages: c.Pages}, true)
	}
}

// feedDraftModel runs the draft model on a chunk of any length.
func (e *Engine) feedDraftModel(c llm.Chunk, prefill bool) {
	m, last := e.Speculation.Draft, c.Last
	for rest := c.Tokens; len(rest) > 0; c.Position += len(c.Tokens) {
		n := min(len(rest), m.Rows())
		c.Tokens, c.Last, rest = rest[:n], last && n == len(rest), rest[n:]
		m.Forward([]llm.Chunk{c}, prefill)
	}
}

// settle compares the last draft with the tokens that have followed it.
func (d *draftState) settle(tokens []int32) {
	first := d.computed
	for i, guess := range d.guesses[:min(len(d.guesses), len(tokens)-first)] {
		d.rate.observe(guess == tokens[first+i])
		if guess != tokens[first+i] {
			break
		}
		if i < len(d.guesses)-1 { // The last guess was never fed to the model.
			d.computed++
		}
	}
	d.guesses, d.computed = nil, min(d.computed, len(tokens)-1)
}

// runDraftModel returns up to limit guesses of the draft model. It samples with the request's random numbers, which
// makes the two models agree more often than independent samples would.
func (e *Engine) runDraftModel(seq *sequence, limit int, plainRate float64) []int32 {
	m, d := e.Speculation.Draft, &e.progress[seq].drafter
	d.settle(seq.tokens)
	// The estimate allows for a small model reaching less of the memory bandwidth.
	cost := rowCost + cmp.Or(e.Speculation.DraftCost, 1.5*m.DecodeWeights()/e.model.DecodeWeights())
	n := draftLength(limit, cost, plainRate, func(int) float64 { return d.rate.estimate(0.7) })
	if n > 0 {
		d.pause = 0
	} else if len(seq.tokens) >= d.probeAt {
		n, d.pause = 1, min(max(2*d.pause, 16), 256)
		d.probeAt = len(seq.tokens) + d.pause
	}
	if n = min(n, m.Room.Context-len(seq.tokens)); n <= 0 {
		return nil
	}
	from, s := max(d.computed, seq.promptLen), seq.Sampling
	c := llm.Chunk{Tokens: seq.tokens[from:], Position: from, Pages: seq.pages, Last: true}
	for d.computed = len(seq.tokens); len(d.guesses) < n; {
		e.feedDraftModel(c, false)
		c.Position += len(c.Tokens)
		c.Tokens = m.Sample(llm.SampleRequest{
			Choice:   llm.SamplingParams{Temperature: s.Temperature, TopP: s.TopP, Seed: s.Seed},
			Position: c.Position, TopK: s.TopK,
		})
		if int(c.Tokens[0]) >= e.model.Vocab {
			break
		}
		d.guesses = append(d.guesses, c.Tokens[0])
	}
	return slices.Clone(d.guesses)
}

// draftLength returns the number of guesses, up to limit, that gives the most tokens for the time. Each guess costs the
// given fraction of a pass, and the i-th is right with probability chance(i) if those before it are.
func draftLength(limit int, cost, plainRate float64, chance func(i int) float64) (n int) {
	// Most passes have a short draft or none, so a guess must beat only a part of the gain of the guesses before it.
	tokens, time := 1.0, 1.0
	for p := 1.0; n < limit; n++ {
		if p *= chance(n); p <= cost*plainRate*(1+tokens/time)/2 {
			break
		}
		tokens, time = tokens+p, time+cost
	}
	return n
}
