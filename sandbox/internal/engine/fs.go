package engine

import (
	"io/fs"
	"slices"
	"strings"
	"unicode/utf8"

	esys "github.com/tetratelabs/wazero/experimental/sys"
	"github.com/tetratelabs/wazero/sys"

	"idlemesh/sandbox"
)

// Bounds of one run's file system.
const (
	maxNodes = 65_536 // files and directories that the guest may create
	maxOpen  = 1024
	maxName  = 255  // bytes
	maxPath  = 4096 // bytes
	maxTmp   = 256 << 20
	// maxOutputPaths limits the paths of the files under /out together, in bytes. It keeps the task's manifest within
	// record.MaxManifest.
	maxOutputPaths = 16 << 20
)

// A fileSystem is the guest's root directory. It contains /in (read-only), /out, /tmp and, if the run has secrets,
// /run/secrets. It has no links, so no path can escape it. Only the run's goroutine may use it.
type fileSystem struct {
	run   *run
	root  *node
	out   *node
	next  uint64 // last inode number assigned
	count int    // nodes that the guest has created
	open  int
	held  uint64 // bytes allocated for file contents
	cache blockCache
	pages pageCache
	fds   []*descriptor // indexed by descriptor number; nil entries are free
	// errno overrides the result of the current call, for errors that wazero's Errno type cannot express.
	errno uint32
}

func newFileSystem(r *run) (*fileSystem, error) {
	f := &fileSystem{run: r, cache: blockCache{host: r.host, blobs: map[string]*blob{}}}
	f.cache.cachesAtOnce = r.recorder != nil
	f.pages.store, _ = r.rawHost.(SpillStore)
	tmp := uint64(maxTmp)
	f.root = f.dir(nil, nil)
	in := f.dir(f.root, nil)
	f.out = f.dir(f.root, &area{f, "output", &r.sys.out.left, r.spec.Limits.Output})
	f.root.children["in"], f.root.children["out"] = in, f.out
	f.root.children["tmp"] = f.dir(f.root, &area{f, "/tmp", &tmp, maxTmp})
	for name, n := range f.root.children {
		n.prefix = len(name) + 1
	}
	for which := stdin; which <= rootDir; which++ {
		f.insert(f.preopened(which))
	}
	if err := f.mountSecrets(r.spec.Secrets); err != nil {
		return f, err
	}
	return f, f.mountInputs(in, r.spec.Inputs)
}

func (f *fileSystem) dir(parent *node, a *area) *node {
	n := f.file(parent, a)
	n.children = map[string]*node{}
	return n
}

func (f *fileSystem) file(parent *node, a *area) *node {
	f.next++
	return &node{ino: f.next, parent: parent, area: a, atime: f.run.now(), mtime: f.run.now()}
}

// full makes the current call fail with ENOSPC and records which limit was hit. The message is stored in snapshots.
func (f *fileSystem) full(what string, limit uint64) {
	f.run.noteLimit("the limit of " + what + " was reached: " + decimal(limit))
	f.errno = errnoNOSPC
}

func (f *fileSystem) fail(errno uint32) esys.Errno {
	f.errno = errno
	return esys.EIO
}

// A dirEntry is a name in a directory. The name need not exist.
type dirEntry struct {
	dir     *node
	name    string
	node    *node // nil if the name does not exist
	wantDir bool  // the path ended with a slash
}

// writable reports whether entries of p's directory may be added or removed.
func (p dirEntry) writable() bool { return p.dir != nil && p.dir.area != nil && !p.dir.unlinked }

// make creates a file or directory at p, which must not exist.
func (f *fileSystem) make(p dirEntry, wantDir bool) (*node, esys.Errno) {
	switch {
	case !p.writable():
		return nil, esys.EROFS
	case !utf8.ValidString(p.name) || strings.ContainsRune(p.name, 0):
		return nil, f.fail(errnoILSEQ)
	case f.count >= maxNodes:
		f.full("files", maxNodes)
		return nil, esys.EIO
	case !p.dir.area.take(perNode):
		return nil, esys.EIO
	}
	f.count++
	n := f.file(p.dir, p.dir.area)
	if wantDir {
		n = f.dir(p.dir, p.dir.area)
	}
	n.updateLocation(p)
	p.dir.children[p.name] = n
	p.dir.mtime = f.run.now()
	return n, 0
}

// remove unlinks the entry p.
func (f *fileSystem) remove(p dirEntry) {
	delete(p.dir.children, p.name)
	p.dir.mtime = f.run.now()
	p.node.unlinked = true
	p.node.release()
}

func (n *node) stat() sys.Stat_t {
	st := sys.Stat_t{Dev: 1, Ino: n.ino, Nlink: 1, Size: n.size, Atim: n.atime, Mtim: n.mtime, Ctim: n.mtime}
	switch {
	case n.isDir() && n.area == nil:
		st.Mode = fs.ModeDir | 0o555
	case n.isDir():
		st.Mode = fs.ModeDir | 0o755
	case n.area == nil:
		st.Mode = 0o444
	default:
		st.Mode = 0o644
	}
	if n.unlinked {
		st.Nlink = 0
	}
	return st
}

func (f *fileSystem) mkdir(p dirEntry) esys.Errno {
	if p.node != nil {
		return esys.EEXIST
	}
	_, errno := f.make(p, true)
	return errno
}

func (f *fileSystem) rmdir(p dirEntry) esys.Errno {
	switch {
	case p.node == nil:
		return esys.ENOENT
	case !p.node.isDir():
		return esys.ENOTDIR
	case !p.writable():
		return esys.EROFS
	case len(p.node.children) > 0:
		return esys.ENOTEMPTY
	}
	f.remove(p)
	return 0
}

func (f *fileSystem) unlink(p dirEntry) esys.Errno {
	switch {
	case p.node == nil:
		return esys.ENOENT
	case p.node.isDir():
		return esys.EISDIR
	case p.wantDir:
		return esys.ENOTDIR
	case !p.writable():
		return esys.EROFS
	}
	f.remove(p)
	return 0
}

// rename moves a directory entry to a new location. The move must already have passed mayRename. After moving a
// directory, the caller must call updateLocation to update its descendants.
func (f *fileSystem) rename(a, b dirEntry) esys.Errno {
	if a.node.area != b.dir.area && !f.move(a.node, b.dir.area) {
		return esys.EIO
	}
	if b.node != nil {
		f.remove(b)
	}
	delete(a.dir.children, a.name)
	b.dir.children[b.name] = a.node
	a.node.parent = b.dir
	a.dir.mtime, b.dir.mtime = f.run.now(), f.run.now()
	return 0
}

func mayRename(a, b dirEntry) esys.Errno {
	switch {
	case a.node == nil:
		return esys.ENOENT
	case !a.writable() || !b.writable():
		return esys.EROFS
	case !a.node.isDir() && (a.wantDir || b.wantDir):
		return esys.ENOTDIR
	case a.node.contains(b.dir):
		return esys.EINVAL
	case b.node == nil || a.node == b.node:
		return 0
	case a.node.isDir() && !b.node.isDir():
		return esys.ENOTDIR
	case !a.node.isDir() && b.node.isDir():
		return esys.EISDIR
	case len(b.node.children) > 0:
		return esys.ENOTEMPTY
	}
	return 0
}

// contains reports whether m is n or a descendant of n.
func (n *node) contains(m *node) bool {
	for ; m != nil; m = m.parent {
		if m == n {
			return true
		}
	}
	return false
}

// move charges the storage used by n and its descendants to another quota, such as that of /out instead of /tmp. It
// returns false if that quota is too small.
func (f *fileSystem) move(n *node, to *area) bool {
	if !to.take(n.total()) {
		return false
	}
	n.area.refund(n.total())
	n.area = to
	return true
}

func (n *node) utimens(atime, mtime int64) esys.Errno {
	if n.area == nil {
		return esys.EROFS
	}
	if atime != esys.UTIME_OMIT {
		n.atime = atime
	}
	if mtime != esys.UTIME_OMIT {
		n.mtime = mtime
	}
	return 0
}

// deliver writes every file under /out to h, in path order. It frees what it has written, so that the node's disk does
// not hold a spilled file twice.
func (f *fileSystem) deliver(h sandbox.Host) error {
	const batch = 4 * chunk // Each write wakes the agent.
	var buf []byte
	appended, stopped := f.run.appendedByInode(), f.run.life.stopping.Load()
	return f.out.each("out", func(path string, n *node) error {
		if stopped && appended[n.ino] != nil { // The device is closed, and half a file would mislead.
			return nil
		}
		w, err := h.Create(path)
		if err != nil {
			return err
		}
		buf = slices.Grow(buf[:0], int(min(batch, n.size)))[:min(batch, n.size)]
		for off := int64(0); off < n.size; off += batch {
			length, err := n.readAt(buf, off)
			if err != nil {
				return err
			}
			if _, err := w.Write(buf[:length]); err != nil {
				return err
			}
			for at := off; at < off+int64(length); at += chunk {
				n.drop(int(at / chunk))
			}
		}
		if err := f.run.copyAppended(w, appended[n.ino]); err != nil {
			return err
		}
		return w.Close()
	})
}

// pathBytes returns the total length of the paths of the files below n, which all start with a prefix of that length.
func (n *node) pathBytes(prefix int) (sum int) {
	for name, child := range n.children {
		if child.isDir() {
			sum += child.pathBytes(prefix + len(name) + 1)
		} else {
			sum += prefix + len(name)
		}
	}
	return sum
}

// each calls fn for every file below n, sorted by path.
func (n *node) each(path string, fn func(string, *node) error) error {
	if !n.isDir() {
		return fn(path, n)
	}
	for _, name := range n.ordered() {
		if err := n.children[name].each(path+"/"+name, fn); err != nil {
			return err
		}
	}
	return nil
}

func (f *fileSystem) close() { f.run.eng.files.Add(-f.held) }
