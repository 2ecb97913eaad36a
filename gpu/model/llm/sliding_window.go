package llm

import (
	"cmp"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// A layer with a sliding window never attends to a token before that window again, so its KV cache need not keep it. A
// Model moves the window to the start of a short cache when that is full. A Batch has a second, smaller pool of pages.
// Attention sums from the start of the window, so neither changes a bit of the results.

// window returns the size in tokens of the model's sliding window, or zero if no layer has one.
func (m *Model) window() (tokens int) {
	for _, a := range m.spec.Attention {
		tokens = cmp.Or(tokens, a.Window)
	}
	return tokens
}

// slides reports whether layer l of this stage has a sliding window.
func (m *Model) slides(l int) bool { return m.spec.Attention[m.firstLayer+l].Window > 0 }

// cacheRows returns the tokens that the KV cache of layer l holds in a Model with the given context.
func (m *Model) cacheRows(l, context int) int {
	if m.slides(l) {
		return min(context, m.window()-1+m.maxBatch)
	}
	return context
}

// cacheRow returns the row of a token in the KV cache of layer l of a Model.
func (m *Model) cacheRow(l, position int) int {
	if m.slides(l) {
		return position - m.slidBy
	}
	return position
}

// slideWindow makes room for n more tokens in the KV caches of the sliding layers. It records the commands that move
// the rows which those tokens still see to the start of each cache.
func (m *Model) slideWindow(n int) {
	if m.buf.windowRows == 0 || m.pos-m.slidBy+n <= m.buf.windowRows {
		return
	}
	kept := m.window() - 1
	first := m.pos - m.slidBy - kept
	for l := range m.weights.Layers {
		if m.slides(l) && m.spec.KVSource(l) == l {
			m.moveToStart(m.buf.keys[l], first, kept)
			m.moveToStart(m.buf.values[l], first, kept)
		}
	}
	m.slidBy += first
}

// moveToStart moves n rows of a cache to its start. They pass through a buffer, because the operands of a copy must not
// overlap.
func (m *Model) moveToStart(cache tensor.Tensor, first, n int) {
	for done := 0; done < n; done += m.maxBatch {
		staged := m.decoder.Buffers.K.Shaped(min(m.maxBatch, n-done), cache.Cols)
		m.ops.Copy(staged, cache.Slice(first+done, staged.Rows))
		m.ops.Copy(cache.Slice(done, staged.Rows), staged)
	}
}

// A WindowPool describes the separate KV cache pages of a Batch's sliding layers. It is the same in every stage of a
// model. The zero value means that all layers use Chunk.Pages.
type WindowPool struct {
	Pages  int
	Tokens int // size of the window
}

// FirstPage returns the index in a sequence's page table of the first page that the token at a position sees.
func (w WindowPool) FirstPage(position int) int { return max(0, position-w.Tokens+1) / kernel.PageRows }

// PagesFor returns the most pages that a chunk of n tokens sees, at any position.
func (w WindowPool) PagesFor(n int) int { return Pages(w.Tokens-1+n) + 1 }

// windowBudget is the most keys and values, in elements, that the sliding layers get for each token of
// BatchLimits.Cache. It is what all layers of Llama 3 8B take.
const windowBudget = 1 << 16

// windowPool sizes the pool for a window of every sequence. Where that would exceed windowBudget, fewer long sequences
// run at once, but always one.
func (m *Model) windowPool(limits BatchLimits) WindowPool {
	w, elements := WindowPool{Tokens: m.window()}, 0
	for l, a := range m.spec.Attention {
		z := m.spec.Sizes[l]
		if a.Window > 0 && m.spec.KVSource(l) == l {
			elements += 2 * z.KVHeads * z.Head
		}
	}
	if elements == 0 || m.spec.LinearAttention { // No family has both, and their prefix caches would have to agree.
		return WindowPool{}
	}
	all, passes := Pages(limits.Cache), 2*Pages(m.maxBatch) // Two prompts can be read while the other sequences decode.
	w.Pages = min(limits.Texts*w.PagesFor(1)+passes, all*windowBudget/elements)
	w.Pages = max(w.Pages, w.PagesFor(m.maxBatch))
	if w.Pages > all-all/8 { // So small a gain is not worth a second page table.
		return WindowPool{}
	}
	return w
}

// usesWindowPool reports whether layer l has its pages in the Batch's WindowPool.
func (b *Batch) usesWindowPool(l int) bool { return b.Window.Pages > 0 && b.slides(l) }

// pageOf returns the page that holds a token of a chunk, in the main pool or in the WindowPool.
func (b *Batch) pageOf(c *Chunk, position int, inWindowPool bool) int32 {
	if inWindowPool {
		return c.WindowPages[position/kernel.PageRows-b.Window.FirstPage(c.Position)]
	}
	return c.Pages[position/kernel.PageRows]
}

// writeWindowTables writes a page table for the sliding layers at the same offset as each chunk's main one. No kernel
// reads its entries before the window.
func (b *Batch) writeWindowTables(chunks []Chunk) {
	var tables []int32
	for i := range chunks {
		c, start := &chunks[i], len(tables)
		tables = append(tables, make([]int32, len(c.Pages))...)
		copy(tables[start+b.Window.FirstPage(c.Position):], c.WindowPages)
	}
	b.keepError(tensor.Write(b.dev, b.windowTables, tables))
}

// hasWindowPages reports whether a chunk from another stage has valid pages for the sliding layers.
func (b *Batch) hasWindowPages(c *Chunk) bool {
	if b.Window.Pages == 0 {
		return len(c.WindowPages) == 0
	}
	return len(c.WindowPages) >= Pages(c.Position+len(c.Tokens))-b.Window.FirstPage(c.Position) &&
		allBelow(c.WindowPages, b.Window.Pages)
}
