package batching

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/llm"
)

// A prefixHash is the prefix cache key of one full page of a prompt. It hashes the request's adapter, its owner and
// all tokens up to the end of that page.
type prefixHash [sha256.Size]byte

func hashPrefixes(scope string, tokens []int32) (all []prefixHash) {
	last := sha256.Sum256([]byte(scope))
	for ; len(tokens) >= kernel.PageRows; tokens = tokens[kernel.PageRows:] {
		b, _ := binary.Append(last[:], binary.LittleEndian, tokens[:kernel.PageRows]) // Encoding a []int32 cannot fail.
		last = sha256.Sum256(b)
		all = append(all, last)
	}
	return all
}

// sharesNextPage reports whether the other sequence is about to compute the KV cache page that seq needs next. If so,
// seq can wait and reuse that page.
func (seq *sequence) sharesNextPage(other *sequence) bool {
	i := seq.computed / kernel.PageRows
	return i < min(len(seq.prefixes), len(other.prefixes)) && seq.prefixes[i] == other.prefixes[i]
}

// A pagedKVCache assigns KV cache pages and slots for recurrent state to sequences, which share those of a common
// prefix.
type pagedKVCache struct {
	pages, states *blockPool
	window        windowCache
}

func newPagedKVCache(m *llm.Batch) *pagedKVCache {
	return &pagedKVCache{
		pages: newBlockPool(llm.Pages(m.Room.Cache)), states: newBlockPool(m.States()),
		window: windowCache{WindowPool: m.Window, pool: newBlockPool(m.Window.Pages), rows: m.Rows()},
	}
}

// reusePrefix advances seq past the prompt pages that are in the prefix cache.
func (c *pagedKVCache) reusePrefix(seq *sequence) {
	cached := seq.computed / kernel.PageRows
	for cached < len(seq.prefixes) && c.pages.has(seq.prefixes[cached]) {
		cached++
	}
	if c.isRecurrent() {
		cached = c.restoreCheckpoint(seq, cached)
	} else {
		cached = c.window.reusePrefix(seq, cached)
	}
	for i := seq.computed / kernel.PageRows; i < cached; i++ {
		n := c.pages.byPrefix[seq.prefixes[i]]
		c.pages.ref(n)
		if i == len(seq.pages) {
			seq.pages = append(seq.pages, n)
		} else {
			c.pages.unref(seq.pages[i])
			seq.pages[i] = n
		}
		end := (i + 1) * kernel.PageRows
		seq.computed, seq.cached, seq.charged = end, seq.cached+max(0, end-seq.charged), max(seq.charged, end)
	}
}

// reserve allocates KV cache pages for all tokens of a sequence. It fails if that would leave fewer than the given
// number of spare pages.
func (c *pagedKVCache) reserve(seq *sequence, spare int) bool {
	c.reusePrefix(seq)
	c.window.slide(seq)
	return c.extend(seq, len(seq.tokens), spare)
}

// extend allocates pages until a sequence has room for n tokens, unless that would leave too few spare ones.
func (c *pagedKVCache) extend(seq *sequence, n, spare int) bool {
	more := llm.Pages(n) - len(seq.pages)
	if more > 0 && more+spare > c.pages.free.Len() || !c.window.grant(seq, n, spare) {
		return false
	}
	for range more {
		seq.pages = append(seq.pages, c.pages.allocate())
	}
	return true
}

// publish adds to the prefix cache the prompt pages that seq has completed since the given token position.
func (c *pagedKVCache) publish(seq *sequence, from int) {
	for i := from / kernel.PageRows; i < min(seq.computed/kernel.PageRows, len(seq.prefixes)); i++ {
		c.pages.publish(seq.pages[i], seq.prefixes[i])
		c.window.publish(seq, i)
	}
}

// release frees the pages of seq in reverse order, so that the end of its prompt is evicted before the start.
func (c *pagedKVCache) release(seq *sequence) {
	for _, n := range slices.Backward(seq.pages) {
		c.pages.unref(n)
	}
	c.releaseState(seq)
	c.window.release(seq)
	seq.pages, seq.computed = nil, 0
}

// forgetPrefixes empties the prefix cache. No sequence may have pages.
func (c *pagedKVCache) forgetPrefixes() {
	c.pages.forgetPrefixes()
	c.states.forgetPrefixes()
	c.window.pool.forgetPrefixes()
}
