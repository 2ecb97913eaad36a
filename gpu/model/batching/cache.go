package batching

import (
	"container/list"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/llm"
)

// A prefix names a page of a prompt by its owner and all tokens up to its end.
type prefix [sha256.Size]byte

func prefixes(owner string, tokens []int32) (all []prefix) {
	last := sha256.Sum256([]byte(owner))
	for ; len(tokens) >= kernel.PageRows; tokens = tokens[kernel.PageRows:] {
		b, _ := binary.Append(last[:], binary.LittleEndian, tokens[:kernel.PageRows]) // which takes any []int32
		last = sha256.Sum256(b)
		all = append(all, last)
	}
	return all
}

// sharesNextPage reports whether a need only wait for what b computes.
func (a *answer) sharesNextPage(b *answer) bool {
	i := a.seen / kernel.PageRows
	return i < min(len(a.prefixes), len(b.prefixes)) && a.prefixes[i] == b.prefixes[i]
}

// A cache deals out the model's pages. Those of prompts keep their content while nobody needs the room.
type cache struct {
	pages []page
	free  list.List // of page numbers, the next to be overwritten first
	known map[prefix]int32
}

type page struct {
	users int
	holds prefix        // if known has it
	free  *list.Element // while it has no users
}

func newCache(pages int) *cache {
	c := &cache{pages: make([]page, pages), known: map[prefix]int32{}}
	for i := range c.pages {
		c.pages[i].free = c.free.PushBack(int32(i))
	}
	return c
}

func (c *cache) use(n int32) {
	if c.pages[n].users++; c.pages[n].users == 1 {
		c.free.Remove(c.pages[n].free)
	}
}

func (c *cache) leave(n int32) {
	p := &c.pages[n]
	switch p.users--; {
	case p.users > 0:
	case p.holds == prefix{}:
		p.free = c.free.PushFront(n)
	default:
		p.free = c.free.PushBack(n)
	}
}

// adopt moves a past the pages of its prompt that are computed already.
func (c *cache) adopt(a *answer) {
	for i := a.seen / kernel.PageRows; i < len(a.prefixes); i++ {
		n, ok := c.known[a.prefixes[i]]
		if !ok {
			return
		}
		if c.use(n); i == len(a.pages) {
			a.pages = append(a.pages, n)
		} else {
			c.leave(a.pages[i])
			a.pages[i] = n
		}
		end := (i + 1) * kernel.PageRows
		a.seen, a.cached, a.paid = end, a.cached+max(0, end-a.paid), max(a.paid, end)
	}
}

// grow gives a pages for all its tokens, if that leaves so many to spare.
func (c *cache) grow(a *answer, spare int) bool {
	c.adopt(a)
	more := llm.Pages(len(a.tokens)) - len(a.pages)
	if more+spare > c.free.Len() {
		return false
	}
	for range more {
		n := c.free.Front().Value.(int32)
		c.use(n)
		delete(c.known, c.pages[n].holds)
		c.pages[n].holds, a.pages = prefix{}, append(a.pages, n)
	}
	return true
}

// publish offers the pages of its prompt that a has filled since it had seen so many tokens.
func (c *cache) publish(a *answer, from int) {
	for i := from / kernel.PageRows; i < min(a.seen/kernel.PageRows, len(a.prefixes)); i++ {
		if _, ok := c.known[a.prefixes[i]]; !ok {
			c.known[a.prefixes[i]], c.pages[a.pages[i]].holds = a.pages[i], a.prefixes[i]
		}
	}
}

// release takes a's pages back, so that the end of its prompt is overwritten before the start.
func (c *cache) release(a *answer) {
	for _, n := range slices.Backward(a.pages) {
		c.leave(n)
	}
	a.pages, a.seen = nil, 0
}
