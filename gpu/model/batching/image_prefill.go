package batching

import (
	"slices"

	"idlemesh/gpu/model/llm"
)

// currentSpan returns the span of the next token to prefill, or nil if that is text.
func (seq *sequence) currentSpan() *span {
	for _, s := range seq.spans {
		if s.start <= seq.computed && seq.computed < s.end {
			return s
		}
	}
	return nil
}

func (seq *sequence) needsTower() bool {
	s := seq.currentSpan()
	return s != nil && s.embeddings == nil
}

// encodeImages lets the tower take one step for a sequence whose prefill has reached an image. It returns the sequences
// for the next pass.
func (e *Engine) encodeImages(prefilling []*sequence) []*sequence {
	v := e.model.Vision()
	if v == nil {
		return prefilling
	}
	i := slices.IndexFunc(prefilling, func(seq *sequence) bool {
		return seq.needsTower() && seq.currentSpan() == e.encoding
	})
	if i < 0 {
		i, e.encoding = slices.IndexFunc(prefilling, (*sequence).needsTower), nil
	}
	if i >= 0 {
		e.stepTower(prefilling[i])
	}
	ready := slices.DeleteFunc(prefilling, (*sequence).needsTower)
	for _, seq := range ready {
		if v.Bidirectional && seq.currentSpan() != nil { // The span cannot be divided, and may fill a pass.
			return []*sequence{seq}
		}
	}
	return ready
}

func (e *Engine) stepTower(seq *sequence) {
	s := seq.currentSpan()
	m := s.image
	if e.encoding != s {
		if m.views == nil {
			m.views = m.plan.Views(m.Image)
		}
		e.model.StartView(m.views[s.view])
		e.encoding = s
		if s.view == len(m.views)-1 {
			m.views = nil
		}
	}
	s.embeddings = e.model.ContinueView()
	work := e.takeWork()
	if !s.charged && seq.charged < s.end {
		seq.work += work
	}
	if s.embeddings != nil {
		e.encoding, s.charged = nil, true
	}
}

// fitToSpans adjusts the length of the next chunk, so that it holds either text or a part of one span.
func (e *Engine) fitToSpans(seq *sequence, n int) int {
	for _, s := range seq.spans {
		switch {
		case seq.computed >= s.end:
		case seq.computed < s.start:
			return min(n, s.start-seq.computed)
		case e.model.Vision().Bidirectional:
			return s.end - seq.computed
		default:
			return min(n, s.end-seq.computed)
		}
	}
	return n
}

// withImages completes a chunk whose length fitToSpans has chosen.
func (e *Engine) withImages(seq *sequence, c llm.Chunk) llm.Chunk {
	for _, s := range seq.spans {
		first, row := c.Position-s.start, 4*e.model.Dim
		if c.Position >= s.end {
			c.Lag, s.embeddings = c.Lag+s.lag, nil
		} else if first >= 0 {
			c.Image = &llm.ImageRows{First: first, Width: s.width, Embeddings: s.embeddings[first*row:][:len(c.Tokens)*row]}
		}
	}
	return c
}
