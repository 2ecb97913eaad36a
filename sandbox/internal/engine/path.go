package engine

import (
	"cmp"
	"strings"
	"unicode/utf8"

	esys "github.com/tetratelabs/wazero/experimental/sys"

	"idlemesh/sandbox"
)

// entry looks up a name in directory n, including "." and "..". It returns nil if there is no such entry.
func (n *node) entry(name string) *node {
	switch name {
	case ".":
		return n
	case "..":
		return cmp.Or(n.parent, n)
	}
	return n.children[name]
}

// resolve walks a path component by component, as POSIX does: every component but the last must be an existing
// directory, even if ".." follows. As WASI requires, a path cannot escape the start directory.
func resolve(start *node, path string) (dirEntry, errno) {
	switch {
	case path == "":
		return dirEntry{}, errnoNOENT
	case path[0] == '/':
		return dirEntry{}, errnoPERM
	case !utf8.ValidString(path) || strings.ContainsRune(path, 0):
		return dirEntry{}, errnoILSEQ
	}
	p := dirEntry{node: start, wantDir: strings.HasSuffix(path, "/")}
	for name := range strings.SplitSeq(path, "/") {
		switch {
		case name == "":
			continue
		case p.node == nil, p.node.unlinked && name != ".":
			return dirEntry{}, errnoNOENT
		case !p.node.isDir():
			return dirEntry{}, errnoNOTDIR
		case len(name) > maxName:
			return dirEntry{}, errnoNAMETOOLONG
		case name == ".." && p.node == start:
			return dirEntry{}, errnoPERM
		}
		p.dir, p.name, p.node = p.node, name, p.node.entry(name)
	}
	if p.node == nil && p.length() > maxPath {
		return dirEntry{}, errnoNAMETOOLONG
	}
	return p, 0
}

// length returns the length in bytes of p's path from the root. Paths are limited to maxPath because they become
// output names.
func (p dirEntry) length() int { return p.dir.prefix + len(p.name) }

func (p dirEntry) dots() bool { return p.name == "." || p.name == ".." }

func (c call) wantDir(i int, rights uint64) (*descriptor, errno) {
	d, e := c.descriptor(i, rights)
	if e == 0 && fileType(d.node) != typeDir {
		return nil, errnoNOTDIR
	}
	return d, e
}

// entryAt resolves a path relative to a directory descriptor. Its first two parameters are indexes into the WASI
// call's arguments. The first locates the descriptor. The second locates the path's address, which is followed by the
// path's length.
func (c call) entryAt(fd, path int, rights uint64) (dirEntry, errno) {
	d, e1 := c.wantDir(fd, rights)
	b, e2 := c.bytes(path, c.u32(path+1))
	if e := cmp.Or(e1, e2); e != 0 {
		return dirEntry{}, e
	}
	if len(b) > maxPath {
		return dirEntry{}, errnoNAMETOOLONG
	}
	return resolve(d.node, string(b))
}

// find returns the existing node at a path relative to the directory in argument 0.
func (c call) find(path int, rights uint64) (*node, errno) {
	p, e := c.entryAt(0, path, rights)
	switch {
	case e != 0:
		return nil, e
	case p.node == nil:
		return nil, errnoNOENT
	case p.wantDir && !p.node.isDir():
		return nil, errnoNOTDIR
	}
	return p.node, 0
}

func pathStat(c call) errno {
	n, e := c.find(2, rightPathStat)
	if e != 0 {
		return e
	}
	return c.putStat(4, n)
}

func pathSetTimes(c call) errno {
	n, e := c.find(2, rightPathSetTimes)
	if e != 0 {
		return e
	}
	return c.setTimes(n, 4)
}

func pathReadlink(c call) errno {
	_, e := c.find(1, rightReadlink)
	return cmp.Or(e, errnoINVAL)
}

func pathMkdir(c call) errno {
	p, e := c.entryAt(0, 1, rightMkdir)
	if e != 0 {
		return e
	}
	return c.fs.toErrno(c.fs.mkdir(p))
}

func pathRmdir(c call) errno {
	p, e := c.entryAt(0, 1, rightRmdir)
	switch {
	case e != 0:
		return e
	case p.name == ".":
		return errnoINVAL
	}
	return c.fs.toErrno(c.fs.rmdir(p)) // removing ".." fails with ENOTEMPTY
}

func pathUnlink(c call) errno {
	p, e := c.entryAt(0, 1, rightUnlink)
	if e != 0 {
		return e
	}
	return c.fs.toErrno(c.fs.unlink(p))
}

func pathRename(c call) errno {
	from, e1 := c.entryAt(0, 1, rightRenameFrom)
	to, e2 := c.entryAt(3, 4, rightRenameTo)
	if e := cmp.Or(e1, e2); e != 0 {
		return e
	}
	if from.dots() || to.dots() {
		return errnoINVAL
	}
	if err := mayRename(from, to); err != 0 || from.node == to.node {
		return c.fs.toErrno(err)
	}
	count, longest := from.node.descendants()
	c.r.fuel.take(count * sandbox.EachFuel)
	if to.length()+longest > maxPath {
		return errnoNAMETOOLONG
	}
	if err := c.fs.rename(from, to); err != 0 {
		return c.fs.toErrno(err)
	}
	from.node.updateLocation(to)
	return 0
}

// descendants returns the number of nodes below n and the length of the longest path relative to n.
func (n *node) descendants() (count uint64, longest int) {
	for name, k := range n.children {
		c, l := k.descendants()
		count, longest = count+1+c, max(longest, 1+len(name)+l)
	}
	return count, longest
}

// updateLocation updates the quota area and path length of n and its descendants after n was placed at p.
func (n *node) updateLocation(p dirEntry) {
	n.area, n.prefix = p.dir.area, p.length()+1
	for name, k := range n.children {
		k.updateLocation(dirEntry{dir: n, name: name})
	}
}

// Flags of path_open.
const (
	openCreate = 1 << iota
	openDirectory
	openExclusive
	openTruncate
)

// openMode converts the arguments of path_open to open flags, and returns the rights that the parent directory needs.
// If the guest requests neither read nor write rights, the access mode is inferred from the flags.
func openMode(how, flags uint32, asked uint64) (mode esys.Oflag, needs uint64) {
	needs = rightOpen
	for _, x := range [...]struct {
		bit   uint32
		mode  esys.Oflag
		needs uint64
	}{
		{how & openCreate, esys.O_CREAT, rightCreate}, {how & openDirectory, esys.O_DIRECTORY, 0},
		{how & openExclusive, esys.O_EXCL, 0},
		{how & openTruncate, esys.O_TRUNC, rightTruncate}, {flags & flagAppend, esys.O_APPEND, 0},
	} {
		if x.bit != 0 {
			mode, needs = mode|x.mode, needs|x.needs
		}
	}
	switch asked &= rightRead | rightWrite; {
	case asked == rightWrite:
		mode |= esys.O_WRONLY
	case asked == rightRead|rightWrite, asked == 0 && mode&(esys.O_CREAT|esys.O_TRUNC|esys.O_APPEND) != 0:
		mode |= esys.O_RDWR
	}
	return mode, needs
}

func pathOpen(c call) errno {
	how, flags := c.u32(4), c.u32(7)&allFlags
	mode, needs := openMode(how, flags, c.arg[5])
	p, e1 := c.entryAt(0, 2, needs)
	result, e2 := c.bytes(8, 4)
	switch e := cmp.Or(e1, e2); {
	case e != 0:
		return e
	case how&openCreate != 0 && how&openDirectory != 0:
		return errnoINVAL
	case fileType(p.node) == typeDir && how&(openCreate|openTruncate) != 0:
		mode |= esys.O_RDWR // create and truncate imply writing, which fails on a directory
	}
	open, err := c.fs.openEntry(p, mode)
	if err != 0 {
		return c.fs.toErrno(err)
	}
	withheld := c.fs.fds[c.u32(0)].withheld
	le.PutUint32(result, c.fs.insert(&descriptor{
		node: open.opened(), open: open, flags: uint16(flags), dropped: withheld, withheld: withheld,
	}))
	return 0
}
