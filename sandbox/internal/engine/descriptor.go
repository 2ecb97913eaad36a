package engine

import (
	"fmt"
	"slices"
	"strings"

	"idlemesh/sandbox/snapshot"
)

// Descriptor rights, numbered as in WASI.
const (
	rightDatasync uint64 = 1 << iota
	rightRead
	rightSeek
	rightSetFlags
	rightSync
	rightTell
	rightWrite
	rightAdvise
	rightAllocate
	rightMkdir
	rightCreate
	_ // source of a link
	_ // target of a link
	rightOpen
	rightReaddir
	rightReadlink
	rightRenameFrom
	rightRenameTo
	rightPathStat
	rightTruncate
	rightPathSetTimes
	rightStat
	rightSetSize
	rightSetTimes
	_ // symbolic link
	rightRmdir
	rightUnlink
	rightPoll

	allRights    = rightPoll<<1 - 1
	streamRights = rightSetFlags | rightStat | rightPoll
	fileRights   = streamRights | rightDatasync | rightSync | rightSeek | rightTell | rightAdvise | rightSetTimes
	writeRights  = rightWrite | rightAllocate | rightSetSize
	dirRights    = allRights &^ (rightRead | writeRights | rightSeek | rightTell | rightAdvise | rightPoll)
)

// Descriptor flags. The non-blocking and sync flags are stored but have no effect, because no call blocks and all
// files are in memory.
const (
	flagAppend = 1
	allFlags   = 1<<5 - 1
)

// These are the WASI file types. Stdin, stdout and stderr are reported as "unknown" (0), because WASI has no pipe
// type and libc would mistake a character device for a terminal.
const (
	typePipe = 0
	typeDir  = 3
	typeFile = 4
)

// Kinds of preopened descriptors, which are descriptors 0 to 3 at startup. These values are stored in snapshots.
const (
	stdin uint8 = iota + 1
	stdout
	stderr
	rootDir
)

// firstFile is the lowest descriptor that is not preopened.
const firstFile = 4

// A descriptor is an open stream, file or directory.
type descriptor struct {
	preopen uint8  // zero if the guest opened it
	node    *node  // nil for a stream
	open    handle // nil for a preopened descriptor
	flags   uint16
	// These are bit sets of the WASI rights that the guest has given up. The first applies to this descriptor. The
	// second applies to files opened through this descriptor, if it is a directory.
	dropped, withheld uint64
	listing           []string // directory entries, captured when reading starts
}

func (f *fileSystem) preopened(which uint8) *descriptor {
	if which == rootDir {
		return &descriptor{preopen: which, node: f.root}
	}
	return &descriptor{preopen: which}
}

func (f *fileSystem) descriptor(fd uint32, rights uint64) (*descriptor, errno) {
	switch {
	case fd >= uint32(len(f.fds)) || f.fds[fd] == nil:
		return nil, errnoBADF
	case f.fds[fd].dropped&rights != 0:
		return nil, errnoNOTCAPABLE
	}
	return f.fds[fd], 0
}

// descriptor looks up the file descriptor passed as argument i of the WASI call. It fails if the guest has given up
// any of the required rights on that descriptor.
func (c call) descriptor(i int, rights uint64) (*descriptor, errno) {
	return c.fs.descriptor(c.u32(i), rights)
}

// insert assigns the lowest free descriptor number to d.
func (f *fileSystem) insert(d *descriptor) uint32 {
	fd := slices.Index(f.fds, nil)
	if fd < 0 {
		fd, f.fds = len(f.fds), append(f.fds, nil)
	}
	f.fds[fd] = d
	return uint32(fd)
}

func (d *descriptor) close() {
	if d.open != nil {
		_ = d.open.Close() // fails only if already closed
	}
}

// fileType returns the WASI file type of n. A nil node is a stream.
func fileType(n *node) uint64 {
	switch {
	case n == nil:
		return typePipe
	case n.isDir():
		return typeDir
	}
	return typeFile
}

// rights returns the WASI rights of d. Libc uses them to tell whether d was opened for reading or writing.
func (d *descriptor) rights() (base, inheriting uint64) {
	switch o, isFile := d.open.(*openFile); {
	case d.preopen == stdin:
		base = streamRights | rightRead
	case d.node == nil:
		base = streamRights | rightWrite
	case !isFile:
		base, inheriting = dirRights, allRights
	case !o.writes:
		base = fileRights | rightRead
	case !o.reads:
		base = fileRights | writeRights
	default:
		base = fileRights | rightRead | writeRights
	}
	return base &^ d.dropped, inheriting &^ d.withheld
}

func (d *descriptor) may(right uint64) bool {
	base, _ := d.rights()
	return base&right != 0
}

func fdClose(c call) errno {
	d, e := c.descriptor(0, 0)
	if e == 0 {
		d.close()
		c.fs.fds[c.u32(0)] = nil
	}
	return e
}

func fdRenumber(c call) errno {
	from, e := c.descriptor(0, 0)
	if e != 0 {
		return e
	}
	to, e := c.descriptor(1, 0)
	if e == 0 && from != to {
		to.close()
		c.fs.fds[c.u32(0)], c.fs.fds[c.u32(1)] = nil, from
	}
	return e
}

func fdStatus(c call) errno {
	d, e := c.descriptor(0, 0)
	if e != 0 {
		return e
	}
	base, inheriting := d.rights()
	return c.put(1, fileType(d.node)|uint64(d.flags)<<16, base, inheriting)
}

func fdSetFlags(c call) errno {
	d, e := c.descriptor(0, rightSetFlags)
	if e != 0 {
		return e
	}
	if c.u32(1) > allFlags {
		return errnoINVAL
	}
	d.flags = uint16(c.u32(1))
	if o, ok := d.open.(*openFile); ok {
		o.append = d.flags&flagAppend != 0
	}
	return 0
}

func fdSetRights(c call) errno {
	d, e := c.descriptor(0, 0)
	if e != 0 {
		return e
	}
	base, inheriting := d.rights()
	if c.arg[1]&^base != 0 || c.arg[2]&^inheriting != 0 {
		return errnoNOTCAPABLE
	}
	d.dropped |= base &^ c.arg[1]
	d.withheld |= inheriting &^ c.arg[2]
	return 0
}

const rootName = "/"

func (c call) isRoot() bool {
	d, e := c.descriptor(0, 0)
	return e == 0 && d.preopen == rootDir
}

func fdPreopen(c call) errno {
	if !c.isRoot() {
		return errnoBADF
	}
	return c.put(1, uint64(len(rootName))<<32)
}

func fdPreopenName(c call) errno {
	switch {
	case !c.isRoot():
		return errnoBADF
	case c.u32(2) < uint32(len(rootName)):
		return errnoNAMETOOLONG
	}
	b, e := c.bytes(1, uint32(len(rootName)))
	copy(b, rootName)
	return e
}

// saveDescriptors lists the guest's open descriptors, and the files that are unlinked but still open.
func (f *fileSystem) saveDescriptors() (all []snapshot.Open, unlinked []*node) {
	for fd, d := range f.fds {
		if d == nil {
			continue
		}
		x := snapshot.Open{FD: uint32(fd), Preopen: d.preopen, Flags: d.flags, Dropped: d.dropped, Withheld: d.withheld,
			Listing: strings.Join(d.listing, "/")}
		if o, ok := d.open.(*openFile); ok {
			x.Position, x.Append, x.Reads, x.Writes = o.pos, o.append, o.reads, o.writes
		}
		if d.node != nil {
			x.Inode = d.node.ino
			if d.node.unlinked && !slices.Contains(unlinked, d.node) {
				unlinked = append(unlinked, d.node)
			}
		}
		all = append(all, x)
	}
	return all, unlinked
}

// restoreDescriptors reopens the descriptors that saveDescriptors listed. The list is untrusted.
func (f *fileSystem) restoreDescriptors(list []snapshot.Open, byInode map[uint64]*node) (err error) {
	f.fds = nil
	for _, x := range list {
		if x.FD < uint32(len(f.fds)) || x.FD >= firstFile+maxOpen || x.Preopen > rootDir {
			return fmt.Errorf("%w: descriptor %d", snapshot.ErrFormat, x.FD)
		}
		d := f.preopened(x.Preopen)
		if x.Preopen == 0 {
			if d.open, err = f.restoreOpenFile(x, byInode[x.Inode]); err != nil {
				return err
			}
			d.node = d.open.opened()
		}
		d.flags, d.dropped, d.withheld = x.Flags, x.Dropped, x.Withheld
		if x.Listing != "" {
			d.listing = strings.Split(x.Listing, "/")
		}
		f.fds = append(append(f.fds, make([]*descriptor, int(x.FD)-len(f.fds))...), d)
	}
	return nil
}
