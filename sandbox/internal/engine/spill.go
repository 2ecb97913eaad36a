package engine

import (
	"fmt"
	"slices"
)

// A SpillStore is a Host that keeps the parts of a run's files for which the engine has no memory. Without one, a write
// beyond Config.Files fails. The guest cannot tell where a part is, so spilling changes neither fuel nor snapshots.
type SpillStore interface {
	// WritePage replaces the contents of a slot with at most frame.Page bytes. Empty data frees the slot.
	WritePage(slot uint32, data []byte) error
	// ReadPage fills data with all that was last written to a slot.
	ReadPage(slot uint32, data []byte) error
}

// residentPages is the number of pages in a run's page cache. A guest can append to that many files alternately without
// any page being read back.
const residentPages = 32

// A spilledPage is a chunk of a file that lives in the SpillStore.
type spilledPage struct {
	slot    uint32
	stored  int    // bytes in the slot
	data    []byte // contents, with a capacity of one chunk; nil unless the page is resident
	isDirty bool
}

// A pageCache is a write-back LRU cache in front of a SpillStore.
type pageCache struct {
	store    SpillStore     // nil if the Host has none
	resident []*spilledPage // least recently used first
	free     []uint32       // slots that can be used again
	next     uint32         // first slot that was never used
}

// newPage returns an empty page.
func (c *pageCache) newPage() *spilledPage {
	if last := len(c.free) - 1; last >= 0 {
		slot := c.free[last]
		c.free = c.free[:last]
		return &spilledPage{slot: slot}
	}
	c.next++
	return &spilledPage{slot: c.next - 1}
}

// load makes a page resident. Its data stays valid until the next call.
func (c *pageCache) load(p *spilledPage) error {
	if p.data != nil {
		c.remove(p)
		c.resident = append(c.resident, p)
		return nil
	}
	buf, err := c.takeBuffer()
	if err != nil {
		return err
	}
	if p.stored > 0 {
		if err := c.store.ReadPage(p.slot, buf[:p.stored]); err != nil {
			return fmt.Errorf("read a spilled file: %w", err)
		}
	}
	p.data = buf[:p.stored]
	c.resident = append(c.resident, p)
	return nil
}

// takeBuffer returns memory for one page. If the cache is full, it evicts the least recently used page.
func (c *pageCache) takeBuffer() ([]byte, error) {
	if len(c.resident) < residentPages {
		return make([]byte, chunk), nil
	}
	oldest := c.resident[0]
	if oldest.isDirty {
		if err := c.store.WritePage(oldest.slot, oldest.data); err != nil {
			return nil, fmt.Errorf("spill a file: %w", err)
		}
		oldest.stored = len(oldest.data)
		oldest.isDirty = false
	}
	buf := oldest.data
	oldest.data = nil
	c.remove(oldest)
	return buf, nil
}

func (c *pageCache) remove(p *spilledPage) {
	c.resident = slices.DeleteFunc(c.resident, func(other *spilledPage) bool { return other == p })
}

// discard frees a page and its space in the store.
func (c *pageCache) discard(p *spilledPage) error {
	c.remove(p)
	c.free = append(c.free, p.slot)
	if p.stored == 0 {
		return nil
	}
	return c.store.WritePage(p.slot, nil)
}

// setLength changes the length of a resident page, and marks it for writing back. Added bytes are zero.
func (p *spilledPage) setLength(length int) {
	if length > len(p.data) {
		clear(p.data[len(p.data):length])
	}
	p.data = p.data[:length]
	p.isDirty = true
}
