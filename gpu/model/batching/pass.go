package batching

import (
	"cmp"
	"slices"

	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/protocol"
)

// A pass is one forward pass, with a chunk for each of its sequences.
type pass struct {
	sequences []*sequence
	chunks    []llm.Chunk
	prefill   bool
	rows      int
}

// plan divides a budget of tokens evenly among the sequences, and gives the rest to drafts. It counts the tokens as
// computed, because every later pass runs after this one.
func (e *Engine) plan(sequences []*sequence, rows int, prefill bool) *pass {
	slices.SortStableFunc(sequences, func(seq, b *sequence) int {
		// Adjacent chunks with one adapter share its matmuls.
		return cmp.Or(seq.pending()-b.pending(), seq.Options.Adapter-b.Options.Adapter)
	})
	p := &pass{sequences: sequences, prefill: prefill}
	for i, seq := range sequences {
		from, n := seq.computed, min(seq.pending(), max(1, (rows-p.rows)/(len(sequences)-i)))
		n = e.fitToSpans(seq, n)
		n, state := e.cache.advanceState(seq, n)
		c := llm.Chunk{
			Tokens: slices.Clip(seq.tokens[from:][:n]), Position: from, Pages: seq.pages, State: state,
			Last: from+n == len(seq.tokens), Adapter: seq.Options.Adapter,
		}
		c.WindowPages = e.cache.window.pagesFor(seq, &c)
		seq.computed += n
		if c.Last {
			e.progress[seq].awaited = p
		}
		e.cache.publish(seq, from)
		p.chunks, p.rows = append(p.chunks, e.withImages(seq, c)), p.rows+n
	}
	if prefill {
		e.prefillDraftModel(p)
	} else {
		e.addDrafts(p, min(rows-p.rows, e.model.Outputs()-len(sequences)))
	}
	return p
}

// complete charges a pass whose logits are ready, together with some work of other stages, and samples from it.
func (e *Engine) complete(p *pass, work uint64) {
	each, row := (work+e.takeWork())/uint64(p.rows), 0
	var ready []verification
	for i, seq := range p.sequences {
		c, state := p.chunks[i], e.progress[seq]
		row += c.Outputs()
		if state == nil || c.Last && state.awaited != p { // It was cancelled or preempted.
			continue
		}
		end := c.Position + len(c.Tokens) - c.Drafts
		fresh := max(0, end-max(c.Position, seq.charged))
		seq.work, seq.charged = seq.work+each*uint64(fresh+c.Drafts), max(seq.charged, end)
		if c.Last {
			ready = append(ready, verification{seq, row - c.Outputs(), c.Tokens[len(c.Tokens)-c.Drafts:]})
			state.awaited = nil
		} else if fresh > 0 {
			e.emit(seq, protocol.Event{Kind: protocol.Read})
		}
	}
	e.sampleAndVerify(ready)
}

// A verification is a sequence that has a row of logits, followed by one for each token of its draft.
type verification struct {
	seq   *sequence
	row   int
	draft []int32
}

// sampleAndVerify samples a token for each sequence, and goes on to the next row for as long as the draft has guessed
// the sampled token. The logits and random numbers are those of plain decoding, so the output is the same.
func (e *Engine) sampleAndVerify(ready []verification) {
	for len(ready) > 0 {
		sequences, rows := make([]*sequence, len(ready)), make([]int, len(ready))
		for i, v := range ready {
			sequences[i], rows[i] = v.seq, v.row
		}
		e.model.Select(rows)
		e.sample(sequences)
		ready = slices.DeleteFunc(ready, func(v verification) bool {
			return v.seq.ended || len(v.draft) == 0 || !slices.Equal(v.seq.tokens[v.seq.computed:], v.draft[:1])
		})
		for i, v := range ready {
			v.seq.computed++
			v.seq.charged = v.seq.computed
			ready[i] = verification{v.seq, v.row + 1, v.draft[1:]}
			e.Accepted++
		}
	}
}
