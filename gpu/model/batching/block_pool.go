package batching

import "container/list"

// A blockPool allocates reference-counted blocks of device memory, such as KV cache pages. It also acts as a prefix
// cache: a published block keeps its contents until it is reallocated, so a later request with the same prefix can use
// it.
type blockPool struct {
	blocks   []block
	free     list.List // free block numbers, in eviction order
	byPrefix map[prefixHash]int32
}

type block struct {
	refs   int
	prefix prefixHash    // set while the block is published
	free   *list.Element // the block's entry in the free list, while it is unreferenced
}

func newBlockPool(n int) *blockPool {
	p := &blockPool{blocks: make([]block, n), byPrefix: map[prefixHash]int32{}}
	for i := range p.blocks {
		p.blocks[i].free = p.free.PushBack(int32(i))
	}
	return p
}

// allocate returns an unpublished block if one is free, and otherwise evicts the least recently used one.
func (p *blockPool) allocate() int32 {
	n := p.free.Front().Value.(int32)
	p.ref(n)
	delete(p.byPrefix, p.blocks[n].prefix)
	p.blocks[n].prefix = prefixHash{}
	return n
}

func (p *blockPool) ref(n int32) {
	if p.blocks[n].refs++; p.blocks[n].refs == 1 {
		p.free.Remove(p.blocks[n].free)
	}
}

func (p *blockPool) unref(n int32) {
	b := &p.blocks[n]
	switch b.refs--; {
	case b.refs > 0:
	case p.isPublished(n):
		b.free = p.free.PushBack(n)
	default:
		b.free = p.free.PushFront(n)
	}
}

// publish makes n the block of a prefix, unless that has one.
func (p *blockPool) publish(n int32, prefix prefixHash) {
	if !p.has(prefix) {
		p.byPrefix[prefix], p.blocks[n].prefix = n, prefix
	}
}

func (p *blockPool) isPublished(n int32) bool { return p.blocks[n].prefix != prefixHash{} }

func (p *blockPool) has(prefix prefixHash) bool {
	_, ok := p.byPrefix[prefix]
	return ok
}

func (p *blockPool) forgetPrefixes() {
	for _, n := range p.byPrefix {
		p.blocks[n].prefix = prefixHash{}
	}
	clear(p.byPrefix)
}
