package engine

import (
	"maps"
	"slices"

	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// chunk is the size in bytes of the pieces in which a file is kept.
const chunk = frame.Page

// perNode is the quota in bytes that each file or directory uses in addition to its contents.
const perNode = 512

// A node is a file or a directory.
type node struct {
	ino      uint64
	parent   *node
	area     *area            // quota that the node counts towards; nil if it is read-only
	children map[string]*node // directory entries; nil for a file
	in       *sandbox.Input   // source of a file under /in

	size int64
	// chunks holds the file's contents. A chunk may be nil or short, and its missing bytes read as zeros.
	chunks [][]byte
	// pages holds the chunks that have been spilled, by their index. Their entries in chunks are nil.
	pages    map[int]*spilledPage
	opens    int
	prefix   int  // length of a writable directory's path, including a trailing slash
	unlinked bool // unlinked; freed when its last descriptor is closed

	atime, mtime int64 // nanoseconds
}

// An area is a writable part of the tree with a quota.
type area struct {
	fs    *fileSystem
	name  string
	left  *uint64
	limit uint64
}

// take charges n bytes to the quota. If they do not fit, it returns false and the guest gets ENOSPC.
func (a *area) take(n uint64) bool {
	if n > *a.left {
		a.fs.full(a.name, a.limit)
		return false
	}
	*a.left -= n
	return true
}

func (a *area) refund(n uint64) { *a.left += n }

func (n *node) isDir() bool { return n.children != nil }

func (n *node) names() []string { return slices.Sorted(maps.Keys(n.children)) }

// total returns the quota in bytes that n and its descendants use.
func (n *node) total() uint64 {
	t := uint64(perNode + n.size)
	for _, k := range n.children {
		t += k.total()
	}
	return t
}

// writeAt writes p at off, all or nothing.
func (n *node) writeAt(p []byte, off int64) bool {
	if end := off + int64(len(p)); end > n.size && !n.resize(end) {
		return false
	}
	for len(p) > 0 {
		i, at := int(off/chunk), int(off%chunk)
		m := min(len(p), chunk-at)
		c, ok := n.writableChunk(i, at+m)
		if !ok {
			return false
		}
		copy(c[at:], p[:m])
		p, off = p[m:], off+int64(m)
	}
	return true
}

// writableChunk returns chunk i with at least size bytes. It spills a chunk for which the engine has no memory.
func (n *node) writableChunk(i, size int) ([]byte, bool) {
	if n.pages[i] == nil && n.growInMemory(i, size) {
		return n.chunks[i], true
	}
	f := n.area.fs
	if f.pages.store == nil {
		f.run.constrained = true
		f.full("the node's memory for files", f.run.eng.cfg.Files)
		f.run.endOnShortage(
			"the node has only " + decimal(f.run.eng.cfg.Files) + " bytes of memory for files; write less at once")
		return nil, false
	}
	p, err := n.spill(i)
	if err != nil {
		return nil, false
	}
	p.setLength(max(len(p.data), size))
	return p.data, true
}

// spill moves chunk i out of memory into a page of the SpillStore, unless it is there already, and loads that page into
// the page cache. If it returns an error, the run has been aborted.
func (n *node) spill(i int) (*spilledPage, error) {
	f := n.area.fs
	if n.pages == nil {
		n.pages = map[int]*spilledPage{}
	}
	if n.pages[i] == nil {
		n.pages[i] = f.pages.newPage()
	}
	p := n.pages[i]
	if err := f.pages.load(p); err != nil {
		return nil, f.run.abort(err)
	}
	if c := n.chunks[i]; c != nil {
		// A page holds nothing beyond the end of its file, so the store needs no more room than the quotas allow.
		p.setLength(int(min(int64(len(c)), n.size-int64(i)*chunk)))
		copy(p.data, c)
		n.freeMemory(i)
	}
	return p, nil
}

// readableChunk returns chunk i, which is valid until the next access to any file. If it returns an error, the run has
// been aborted.
func (n *node) readableChunk(i int) ([]byte, error) {
	if n.pages[i] == nil {
		return n.chunks[i], nil
	}
	p, err := n.spill(i)
	if err != nil {
		return nil, err
	}
	return p.data, nil
}

// growInMemory makes chunk i at least size bytes long, and reports whether the engine had the memory.
func (n *node) growInMemory(i, size int) bool {
	c := n.chunks[i]
	if len(c) >= size {
		return true
	}
	to := max(512, len(c))
	for to < size {
		to *= 2
	}
	if !n.area.fs.run.eng.reserve(uint64(to - len(c))) {
		return false
	}
	grown := make([]byte, to)
	copy(grown, c)
	n.area.fs.held += uint64(to - len(c))
	n.chunks[i] = grown
	return true
}

// readAt copies the file's bytes from off on into p, and returns their number. Holes read as zeros.
func (n *node) readAt(p []byte, off int64) (int, error) {
	if off >= n.size {
		return 0, nil
	}
	p = p[:min(int64(len(p)), n.size-off)]
	for q := p; len(q) > 0; {
		at := int(off % chunk)
		m := min(len(q), chunk-at)
		c, err := n.readableChunk(int(off / chunk))
		if err != nil {
			return 0, err
		}
		var got int
		if at < len(c) {
			got = copy(q[:m], c[at:])
		}
		clear(q[got:m])
		q, off = q[m:], off+int64(m)
	}
	return len(p), nil
}

// resize sets the file size and adjusts the quota. Truncated data reads as zeros if the file grows again.
func (n *node) resize(size int64) bool {
	switch {
	case size > n.size:
		if !n.area.take(uint64(size - n.size)) {
			return false
		}
	case size < n.size:
		n.area.refund(uint64(n.size - size))
	}
	count := int((size + chunk - 1) / chunk)
	for i := count; i < len(n.chunks); i++ {
		n.drop(i)
	}
	if count <= len(n.chunks) {
		n.chunks = n.chunks[:count]
	} else {
		n.chunks = append(n.chunks, make([][]byte, count-len(n.chunks))...)
	}
	shrinks := size < n.size
	n.size = size
	if at := int(size % chunk); at > 0 && shrinks {
		return n.truncateChunk(count-1, at)
	}
	return true
}

// truncateChunk discards what chunk i holds beyond length. If it returns false, the run has been aborted.
func (n *node) truncateChunk(i, length int) bool {
	if n.pages[i] == nil {
		clear(n.chunks[i][min(length, len(n.chunks[i])):])
		return true
	}
	p, err := n.spill(i)
	if err != nil {
		return false
	}
	p.setLength(min(len(p.data), length))
	return true
}

// drop frees chunk i, wherever it is.
func (n *node) drop(i int) {
	n.freeMemory(i)
	p := n.pages[i]
	if p == nil {
		return
	}
	delete(n.pages, i)
	if err := n.area.fs.pages.discard(p); err != nil {
		n.area.fs.run.abort(err)
	}
}

func (n *node) freeMemory(i int) {
	held := uint64(len(n.chunks[i]))
	n.area.fs.held -= held
	n.area.fs.run.eng.files.Add(-held)
	n.chunks[i] = nil
}

// release frees n if it is unlinked and no longer open.
func (n *node) release() {
	if n.unlinked && n.opens == 0 && n.area != nil {
		if !n.isDir() {
			n.resize(0)
		}
		n.area.refund(perNode)
		n.area.fs.count--
	}
}
