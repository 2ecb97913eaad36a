package batching

import (
	"container/list"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/llm"
)

// A prefixHash is the prefix cache key of one full page of a prompt. It hashes the request's owner and all tokens up
// to the end of that page.
type prefixHash [sha256.Size]byte

func hashPrefixes(owner string, tokens []int32) (all []prefixHash) {
	last := sha256.Sum256([]byte(owner))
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

// A pagedKVCache allocates KV cache pages. It also acts as a prefix cache: a freed prompt page keeps its contents
// until it is reallocated, so a later request with the same prefix can use it.
type pagedKVCache struct {
	pages    []page
	free     list.List // free page numbers, in eviction order
	byPrefix map[prefixHash]int32
}

type page struct {
	refs   int
	prefix prefixHash    // set while the page is in the prefix cache
	free   *list.Element // the page's entry in the free list, while it is unreferenced
}

func newPagedKVCache(pages int) *pagedKVCache {
	c := &pagedKVCache{pages: make([]page, pages), byPrefix: map[prefixHash]int32{}}
	for i := range c.pages {
		c.pages[i].free = c.free.PushBack(int32(i))
	}
	return c
}

func (c *pagedKVCache) ref(n int32) {
	if c.pages[n].refs++; c.pages[n].refs == 1 {
		c.free.Remove(c.pages[n].free)
	}
}

func (c *pagedKVCache) unref(n int32) {
	p := &c.pages[n]
	switch p.refs--; {
	case p.refs > 0:
	case p.prefix == prefixHash{}:
		p.free = c.free.PushFront(n)
	default:
		p.free = c.free.PushBack(n)
	}
}

// reusePrefix advances seq past the prompt pages that are in the prefix cache.
func (c *pagedKVCache) reusePrefix(seq *sequence) {
	for i := seq.computed / kernel.PageRows; i < len(seq.prefixes); i++ {
		n, ok := c.byPrefix[seq.prefixes[i]]
		if !ok {
			return
		}
		if c.ref(n); i == len(seq.pages) {
			seq.pages = append(seq.pages, n)
		} else {
			c.unref(seq.pages[i])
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
	return c.extend(seq, len(seq.tokens), spare)
}

// extend allocates pages until a sequence has room for n tokens, unless that would leave too few spare ones.
func (c *pagedKVCache) extend(seq *sequence, n, spare int) bool {
	more := llm.Pages(n) - len(seq.pages)
	if more > 0 && more+spare > c.free.Len() {
		return false
	}
	for range more {
		n := c.free.Front().Value.(int32)
		c.ref(n)
		delete(c.byPrefix, c.pages[n].prefix)
		c.pages[n].prefix, seq.pages = prefixHash{}, append(seq.pages, n)
	}
	return true
}

// publish adds to the prefix cache the prompt pages that seq has completed since the given token position.
func (c *pagedKVCache) publish(seq *sequence, from int) {
	for i := from / kernel.PageRows; i < min(seq.computed/kernel.PageRows, len(seq.prefixes)); i++ {
		if _, ok := c.byPrefix[seq.prefixes[i]]; !ok {
			c.byPrefix[seq.prefixes[i]], c.pages[seq.pages[i]].prefix = seq.pages[i], seq.prefixes[i]
		}
	}
}

// release frees the pages of seq in reverse order, so that the end of its prompt is evicted before the start.
func (c *pagedKVCache) release(seq *sequence) {
	for _, n := range slices.Backward(seq.pages) {
		c.unref(n)
	}
	seq.pages, seq.computed = nil, 0
}

// forgetPrefixes empties the prefix cache.
func (c *pagedKVCache) forgetPrefixes() {
	for _, n := range c.byPrefix {
		c.pages[n].prefix = prefixHash{}
	}
	clear(c.byPrefix)
}
