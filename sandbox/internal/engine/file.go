package engine

import (
	"cmp"
	"io"
	"math"
	"slices"
	"strconv"

	esys "github.com/tetratelabs/wazero/experimental/sys"
)

// decimal formats n in base 10.
func decimal(n uint64) string { return strconv.FormatUint(n, 10) }

// ordered returns the names of a directory's entries, sorted so that a depth-first walk visits full paths in byte
// order. To achieve this, a subdirectory sorts as if its name ended with a slash.
func (n *node) ordered() []string {
	names := n.names()
	key := func(name string) string {
		if n.children[name].isDir() {
			return name + "/"
		}
		return name
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(key(a), key(b)) })
	return names
}

// openEntry opens the node at p, creating a file if the open flags ask for it.
func (f *fileSystem) openEntry(p dirEntry, flag esys.Oflag) (_ handle, errno esys.Errno) {
	if f.open >= maxOpen {
		return nil, f.fail(errnoMFILE)
	}
	n := p.node
	if errno := mayOpen(p, flag); errno != 0 {
		return nil, errno
	}
	if n == nil {
		if n, errno = f.make(p, false); errno != 0 {
			return nil, errno
		}
	}
	f.open++
	n.opens++
	if n.isDir() {
		return &openNode{fs: f, node: n}, 0
	}
	o := &openFile{fs: f, node: n, append: flag&esys.O_APPEND != 0,
		reads: flag&esys.O_WRONLY == 0, writes: writing(flag)}
	if flag&esys.O_TRUNC != 0 {
		n.resize(0)
		n.mtime = f.run.now()
	}
	return o, 0
}

func writing(flag esys.Oflag) bool { return flag&(esys.O_WRONLY|esys.O_RDWR) != 0 }

func mayOpen(p dirEntry, flag esys.Oflag) esys.Errno {
	n := p.node
	switch {
	case n == nil && flag&esys.O_CREAT == 0:
		return esys.ENOENT
	case n == nil && (p.wantDir || flag&esys.O_DIRECTORY != 0):
		return esys.EISDIR
	case n == nil:
		return 0
	case flag&(esys.O_CREAT|esys.O_EXCL) == esys.O_CREAT|esys.O_EXCL:
		return esys.EEXIST
	case !n.isDir() && (p.wantDir || flag&esys.O_DIRECTORY != 0):
		return esys.ENOTDIR
	case n.isDir() && writing(flag):
		return esys.EISDIR
	case n.area == nil && (writing(flag) || flag&esys.O_TRUNC != 0):
		return esys.EROFS
	}
	return 0
}

// A handle is an *openFile, or the *openNode of a directory.
type handle interface {
	Close() esys.Errno
	opened() *node
}

// An openNode is an open directory, and the part of an open file that does not depend on its contents.
type openNode struct {
	fs     *fileSystem
	node   *node
	closed bool
}

func (o *openNode) opened() *node { return o.node }

// Close ends the handle, which frees a file that is unlinked and has no other.
func (o *openNode) Close() esys.Errno {
	if o.closed {
		return esys.EBADF
	}
	o.closed = true
	o.fs.open--
	o.node.opens--
	o.node.release()
	return 0
}

// offset is an alias for int64 that silences a go vet warning. Without it, vet would complain that openFile.Seek
// does not match io.Seeker.
type offset = int64

// direntSize is the size in bytes of a WASI directory entry, excluding its name.
const direntSize = 24

// An openFile is a file with its own position.
type openFile struct {
	openNode
	pos           int64
	append        bool
	reads, writes bool
}

// Read reads at the position, and advances it.
func (o *openFile) Read(p []byte) (int, esys.Errno) {
	n, errno := o.Pread(p, o.pos)
	o.pos += int64(n)
	return n, errno
}

// Pread reads at an offset.
func (o *openFile) Pread(p []byte, off int64) (int, esys.Errno) {
	switch {
	case o.closed || !o.reads:
		return 0, esys.EBADF
	case off < 0:
		return 0, esys.EINVAL
	case o.node.in == nil:
		n, err := o.node.readAt(p, off)
		if err != nil {
			return 0, esys.EIO
		}
		o.fs.run.sys.moved += uint64(n)
		return n, 0
	case off >= o.node.size:
		return 0, 0
	}
	p = p[:min(int64(len(p)), o.node.size-off)]
	o.fs.run.sys.moved += uint64(len(p))
	if err := o.fs.cache.read(o.node.in.Blob, p, o.node.in.Offset+off); err != nil {
		o.fs.run.abort(err)
		return 0, esys.EIO
	}
	return len(p), 0
}

// Seek sets the position.
func (o *openFile) Seek(offset offset, whence int) (int64, esys.Errno) {
	var base int64
	switch whence {
	case io.SeekStart:
	case io.SeekCurrent:
		base = o.pos
	case io.SeekEnd:
		base = o.node.size
	default:
		return 0, esys.EINVAL
	}
	if offset > math.MaxInt64-base || base+offset < 0 {
		return 0, esys.EINVAL
	}
	o.pos = base + offset
	return o.pos, 0
}

// Write writes at the position or appends, and advances the position.
func (o *openFile) Write(p []byte) (int, esys.Errno) {
	if o.append {
		o.pos = o.node.size
	}
	n, errno := o.Pwrite(p, o.pos)
	o.pos += int64(n)
	return n, errno
}

// Pwrite writes at an offset.
func (o *openFile) Pwrite(p []byte, off int64) (int, esys.Errno) {
	switch {
	case o.closed || !o.writes:
		return 0, esys.EBADF
	case off < 0 || off > math.MaxInt64-int64(len(p)):
		return 0, esys.EINVAL
	case len(p) == 0:
		return 0, 0
	case !o.node.writeAt(p, off):
		return 0, esys.EIO
	}
	o.fs.run.sys.moved += uint64(len(p))
	o.node.mtime = o.fs.run.now()
	return len(p), 0
}

// Truncate sets the file's size.
func (o *openFile) Truncate(size int64) esys.Errno {
	was := o.node.size
	switch {
	case o.closed || !o.writes:
		return esys.EBADF
	case size < 0:
		return esys.EINVAL
	case !o.node.resize(size):
		return esys.EIO
	}
	o.fs.run.sys.moved += uint64(max(size-was, 0))
	o.node.mtime = o.fs.run.now()
	return 0
}
