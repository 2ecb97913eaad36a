package batching

import (
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/llm"
)

// A windowCache assigns the pages of the layers with a sliding window, if the model has a pool for those. A sequence
// gives a page back once its window has left it, so a prompt can be longer than the pool, and cannot get its pages in
// advance. The scheduler therefore grants each sequence a quota, and the pages of a pass never run out.
//
// A page of a prompt stays in the prefix cache after it has been given back. A prefix can be reused if the pages of its
// last window are still there.
type windowCache struct {
	llm.WindowPool
	pool    *blockPool
	rows    int // most tokens in a pass
	granted int // sum of all quotas
}

// A windowTable holds the pages of one sequence in a windowCache.
type windowTable struct {
	first int // index of pages[0] in the sequence's page table
	pages []int32
	quota int
}

func (t *windowTable) end() int { return t.first + len(t.pages) }

// slide gives back the pages that the next token of seq does not see.
func (w *windowCache) slide(seq *sequence) {
	t := &seq.window
	for ; t.first < w.FirstPage(seq.computed) && len(t.pages) > 0; t.first, t.pages = t.first+1, t.pages[1:] {
		w.pool.unref(t.pages[0])
	}
}

// grant sets the quota of seq to what its passes need until it has n tokens. It fails if that would leave fewer than
// the given number of spare pages.
func (w *windowCache) grant(seq *sequence, n, spare int) bool {
	if w.Pages == 0 {
		return true
	}
	t, chunk := &seq.window, min(w.rows, n-seq.computed)
	// The first term is what a later chunk of a long prompt will need, so that the prompt is not preempted halfway.
	quota := max(min(llm.Pages(n), w.PagesFor(chunk)), llm.Pages(seq.computed+chunk)-t.first, len(t.pages))
	if quota > t.quota && w.granted-t.quota+quota+spare > w.Pages {
		return false
	}
	w.granted += quota - t.quota
	t.quota = quota
	return true
}

// pagesFor returns llm.Chunk.WindowPages for a chunk of seq, and allocates those that it lacks.
func (w *windowCache) pagesFor(seq *sequence, c *llm.Chunk) []int32 {
	if w.Pages == 0 {
		return nil
	}
	t, end := &seq.window, llm.Pages(c.Position+len(c.Tokens))
	for t.end() < end {
		t.pages = append(t.pages, w.pool.allocate())
	}
	return t.pages[w.FirstPage(c.Position)-t.first : end-t.first]
}

// publish adds page i of seq, which is complete, to the prefix cache.
func (w *windowCache) publish(seq *sequence, i int) {
	if w.Pages > 0 {
		w.pool.publish(seq.window.pages[i-seq.window.first], seq.prefixes[i])
	}
}

// reusePrefix moves the window of seq to the end of the longest prefix, of at most the given number of pages, whose
// last window is cached. It returns the pages of that prefix, or those that seq has computed itself if there is no
// longer one.
func (w *windowCache) reusePrefix(seq *sequence, pages int) int {
	if w.Pages == 0 {
		return pages
	}
	own := seq.computed / kernel.PageRows
	for i := pages - 1; pages > own && i >= max(own, w.FirstPage(pages*kernel.PageRows)); i-- {
		if !w.pool.has(seq.prefixes[i]) {
			pages = i
		}
	}
	if pages <= own {
		return pages
	}
	old := seq.window
	t := windowTable{first: w.FirstPage(pages * kernel.PageRows), quota: old.quota}
	for i := t.first; i < pages; i++ {
		n := w.pool.byPrefix[seq.prefixes[i]]
		if i < own {
			n = old.pages[i-old.first]
		}
		w.pool.ref(n)
		t.pages = append(t.pages, n)
	}
	w.unrefAll(old.pages)
	seq.window = t
	return pages
}

func (w *windowCache) release(seq *sequence) {
	w.unrefAll(seq.window.pages)
	w.granted -= seq.window.quota
	seq.window = windowTable{}
}

func (w *windowCache) unrefAll(pages []int32) {
	for _, n := range slices.Backward(pages) {
		w.pool.unref(n)
	}
}

// mostPages returns an upper bound on the WindowPages of a chunk of a sequence whose page table has the given length.
func (w *windowCache) mostPages(pages int) int { return min(pages, w.PagesFor(w.rows), w.Pages) }
