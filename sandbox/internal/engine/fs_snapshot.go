package engine

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
)

// areas returns the writable top-level directories, indexed by their area number in snapshots.
func (f *fileSystem) areas() [2]*node { return [...]*node{f.out, f.root.children["tmp"]} }

// list returns all writable nodes, with each directory before its entries. The unlinked files that are still open
// come last.
func (f *fileSystem) list(unlinked []*node) (files []snapshot.File, nodes []*node) {
	add := func(n *node, name string, parent uint64, area int) {
		nodes = append(nodes, n)
		x := snapshot.File{
			Inode: n.ino, Parent: parent, Name: name, Area: uint8(area), Dir: n.isDir(),
			Accessed: n.atime, Changed: n.mtime,
		}
		if !x.Dir {
			x.Size = uint64(n.size)
		}
		files = append(files, x)
	}
	for i, top := range f.areas() {
		add(top, "", 0, i)
		for at := len(nodes) - 1; at < len(nodes); at++ {
			for _, name := range nodes[at].names() {
				add(nodes[at].children[name], name, nodes[at].ino, i)
			}
		}
	}
	for _, n := range unlinked {
		area := 0
		if n.area != f.out.area {
			area = 1
		}
		add(n, "", 0, area)
	}
	return files, nodes
}

// restoreTree recreates the nodes that the list method returned, without their contents. The listed nodes are
// untrusted input.
func (f *fileSystem) restoreTree(
	files []snapshot.File, last uint64,
) (nodes []*node, byInode map[uint64]*node, err error) {
	byInode = map[uint64]*node{}
	for _, top := range f.areas() {
		byInode[top.ino] = top
	}
	for _, x := range files {
		if int(x.Area) >= len(f.areas()) || x.Dir && x.Size > 0 {
			return nil, nil, fmt.Errorf("%w: file %d", snapshot.ErrFormat, x.Inode)
		}
		n, parent := byInode[x.Inode], byInode[x.Parent]
		switch {
		case n != nil && x.Parent == 0 && n == f.areas()[x.Area]: // /out or /tmp itself
		case n != nil || x.Inode <= f.next || x.Inode > last:
			return nil, nil, fmt.Errorf("%w: duplicate or invalid inode %d", snapshot.ErrFormat, x.Inode)
		case x.Parent != 0 && !vacant(parent, x.Name):
			return nil, nil, fmt.Errorf("%w: invalid parent or name for file %d", snapshot.ErrFormat, x.Inode)
		default:
			if n, err = f.restoreNode(x, parent); err != nil {
				return nil, nil, err
			}
			byInode[x.Inode] = n
		}
		nodes = append(nodes, n)
	}
	f.next = max(f.next, last)
	return nodes, byInode, nil
}

// vacant reports whether a file name is valid and not yet used in the given directory.
func vacant(dir *node, name string) bool {
	return dir != nil && dir.isDir() && !dir.unlinked && dir.children[name] == nil && name != "" && name != "." &&
		name != ".." && len(name) <= maxName &&
		utf8.ValidString(name) && !strings.ContainsAny(name, "/\x00")
}

func (f *fileSystem) restoreNode(x snapshot.File, parent *node) (*node, error) {
	area := f.areas()[x.Area].area
	if f.count >= maxNodes || !area.take(perNode) {
		return nil, fmt.Errorf("%w: too many files", snapshot.ErrFormat)
	}
	f.count++
	n := &node{ino: x.Inode, parent: parent, area: area, unlinked: parent == nil}
	if x.Dir {
		n.children = map[string]*node{}
	}
	if parent != nil {
		n.updateLocation(dirEntry{dir: parent, name: x.Name})
		parent.children[x.Name] = n
	}
	return n, nil
}

// restoreOpenFile recreates the open file that o describes.
func (f *fileSystem) restoreOpenFile(o snapshot.Open, n *node) (handle, error) {
	if n == nil {
		n = f.root.inode(o.Inode) // an input or a read-only directory
	}
	switch {
	case n == nil || f.open >= maxOpen || o.Position < 0:
		return nil, fmt.Errorf("%w: descriptor %d", snapshot.ErrFormat, o.FD)
	case n.area == nil && o.Writes:
		return nil, fmt.Errorf("%w: read-only file is open for writing", snapshot.ErrFormat)
	}
	f.open++
	n.opens++
	open := openNode{fs: f, node: n}
	if n.isDir() {
		return &open, nil
	}
	return &openFile{openNode: open, pos: o.Position, append: o.Append, reads: o.Reads, writes: o.Writes}, nil
}

// inode returns the node with inode number ino in the tree rooted at n, or nil.
func (n *node) inode(ino uint64) *node {
	if n.ino == ino {
		return n
	}
	for _, k := range n.children {
		if x := k.inode(ino); x != nil {
			return x
		}
	}
	return nil
}

var emptyChunk [chunk]byte

// copyTo writes a file's contents, chunk by chunk.
func (n *node) copyTo(w io.Writer) error {
	for i := range n.chunks {
		c, err := n.readableChunk(i)
		if err != nil {
			return err
		}
		size := int(min(chunk, n.size-int64(i)*chunk))
		if len(c) < size {
			c = append(append(make([]byte, 0, size), c...), emptyChunk[len(c):size]...)
		}
		if _, err := w.Write(c[:size]); err != nil {
			return err
		}
	}
	return nil
}

// copyFrom reads what copyTo wrote. It allocates no memory for all-zero chunks.
func (n *node) copyFrom(in *snapshot.Reader, size uint64) error {
	if size == 0 {
		return nil
	}
	if size > 1<<40 || !n.resize(int64(size)) {
		return fmt.Errorf("%w: cannot restore a file of %d bytes", snapshot.ErrFormat, size)
	}
	buf := make([]byte, min(size, chunk))
	for off := uint64(0); off < size; off += chunk {
		p := buf[:min(chunk, size-off)]
		nonZero, err := in.Read(p)
		if err != nil {
			return err
		}
		if nonZero && !n.writeAt(p, int64(off)) {
			return fmt.Errorf("%w: cannot restore a file of %d bytes", snapshot.ErrFormat, size)
		}
	}
	return nil
}

// parts lists the cached blocks, least recently used first.
func (b *blockCache) parts() (all []snapshot.Part) {
	used := map[snapshot.Part]uint64{}
	for name, r := range b.blobs {
		for _, k := range r.cached {
			used[snapshot.Part{Blob: name, At: k.at}] = k.used
		}
	}
	return slices.SortedFunc(maps.Keys(used), func(x, y snapshot.Part) int { return cmp.Compare(used[x], used[y]) })
}

// refill reloads the blocks that were cached when a snapshot was taken. These reads bypass the transcript recorder,
// because the original reads are already in the transcript.
func (b *blockCache) refill(h sandbox.Host, parts []snapshot.Part) error {
	if len(parts) > blockCount {
		return fmt.Errorf("%w: too many cached input blocks (%d)", snapshot.ErrFormat, len(parts))
	}
	for _, p := range parts {
		from, err := h.Open(p.Blob)
		if err != nil {
			return err
		}
		if p.At < 0 || p.At%blockSize != 0 {
			return fmt.Errorf("%w: invalid block offset %d", snapshot.ErrFormat, p.At)
		}
		r, err := b.open(p.Blob)
		if err != nil {
			return err
		}
		data := make([]byte, blockSize)
		n, err := from.ReadAt(data, p.At)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		b.clock, b.held = b.clock+1, b.held+1
		r.cached = append(r.cached, block{p.At, data[:n], b.clock})
	}
	return nil
}
