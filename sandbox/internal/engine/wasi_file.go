package engine

import (
	"cmp"
	"io"
	"math"

	esys "github.com/tetratelabs/wazero/experimental/sys"
)

// file returns the open file for the descriptor in the WASI call's first argument. If the descriptor is stdin, stdout
// or stderr, it fails with the error code that the caller supplies.
func (c call) file(rights uint64, onStream errno) (*openFile, errno) {
	d, e := c.descriptor(0, rights)
	if e != 0 {
		return nil, e
	}
	switch o, ok := d.open.(*openFile); {
	case ok && (rights&writeRights != 0 && !o.writes || rights&rightRead != 0 && !o.reads):
		return nil, errnoBADF
	case ok:
		return o, 0
	case d.node == nil:
		return nil, onStream
	case rights&rightRead != 0:
		return nil, errnoISDIR
	}
	return nil, errnoBADF
}

// transfer implements a vectored read or write. It invokes the callback for each iovec in the list given by WASI
// arguments 1 and 2. It then stores the total byte count in guest memory, at the address in the WASI argument with
// the given index. If an error occurs after some bytes were transferred, the call succeeds and the guest sees the
// error on its next call.
func (c call) transfer(result int, move func([]byte) (int, esys.Errno)) errno {
	parts, e1 := c.bytes(1, 8*c.u32(2))
	count, e2 := c.bytes(result, 4)
	if e := cmp.Or(e1, e2); e != 0 {
		return e
	}
	total := uint32(0)
	for ; len(parts) > 0; parts = parts[8:] {
		size := min(le.Uint32(parts[4:]), math.MaxUint32-total)
		if size == 0 {
			continue
		}
		n, e := 0, errno(errnoFAULT)
		if b, ok := c.mem.Read(le.Uint32(parts), size); ok {
			moved, err := move(b)
			n, e = moved, c.fs.toErrno(err)
		}
		if e != 0 && total == 0 {
			return e
		}
		total += uint32(n)
		if uint32(n) < size {
			break
		}
	}
	le.PutUint32(count, total)
	return 0
}

func (c call) transferAt(right uint64, move func(*openFile, []byte, int64) (int, esys.Errno)) errno {
	o, e := c.file(right|rightSeek, errnoSPIPE)
	if e != 0 {
		return e
	}
	at := int64(c.arg[3])
	return c.transfer(4, func(b []byte) (int, esys.Errno) {
		n, err := move(o, b, at)
		at += int64(n)
		return n, err
	})
}

func fdRead(c call) errno {
	if d, e := c.descriptor(0, rightRead); e == 0 && d.preopen == stdin {
		return c.transfer(3, func([]byte) (int, esys.Errno) { return 0, 0 }) // stdin is always at EOF
	}
	o, e := c.file(rightRead, errnoBADF)
	if e != 0 {
		return e
	}
	return c.transfer(3, o.Read)
}

func fdWrite(c call) errno {
	switch d, e := c.descriptor(0, rightWrite); {
	case e != 0:
		return e
	case d.preopen == stdout:
		return c.print(c.r.sys.out.stdout)
	case d.preopen == stderr:
		return c.print(c.r.sys.out.stderr)
	}
	o, e := c.file(rightWrite, errnoBADF)
	if e != 0 {
		return e
	}
	return c.transfer(3, o.Write)
}

func (c call) print(s *stream) errno {
	return c.transfer(3, func(b []byte) (int, esys.Errno) {
		if _, err := s.Write(b); err != nil { // Write has already stopped the run
			return 0, esys.EIO
		}
		return len(b), 0
	})
}

func fdSeek(c call) errno { return c.seek(rightSeek, int64(c.arg[1]), int(c.u32(2)), 3) }

func fdTell(c call) errno { return c.seek(rightTell, 0, io.SeekCurrent, 1) }

func (c call) seek(right uint64, deadline int64, whence, result int) errno {
	o, e := c.file(right, errnoSPIPE)
	if e != 0 {
		return e
	}
	at, err := o.Seek(deadline, whence)
	if err != 0 {
		return c.fs.toErrno(err)
	}
	return c.put(result, uint64(at))
}

func (c call) sync(right uint64) errno {
	_, e := c.descriptor(0, right)
	return e
}

func fdAdvise(c call) errno {
	const lastAdvice = 5
	_, e := c.file(rightAdvise, errnoSPIPE)
	if e == 0 && (c.u32(3) > lastAdvice || int64(c.arg[2]) < 0) {
		return errnoINVAL
	}
	return e
}

func fdAllocate(c call) errno {
	o, e := c.file(rightAllocate, errnoSPIPE)
	switch at, size := int64(c.arg[1]), int64(c.arg[2]); {
	case e != 0:
		return e
	case at < 0 || size <= 0:
		return errnoINVAL
	case at+size < 0:
		return errnoFBIG
	case at+size > o.node.size:
		return c.fs.toErrno(o.Truncate(at + size))
	}
	return 0
}

func fdSetSize(c call) errno {
	o, e := c.file(rightSetSize, errnoINVAL)
	if e != 0 {
		return e
	}
	return c.fs.toErrno(o.Truncate(int64(c.arg[1])))
}

func fdStat(c call) errno {
	d, e := c.descriptor(0, rightStat)
	switch {
	case e != 0:
		return e
	case d.node == nil: // streams get a separate device number, so their inodes cannot collide with files
		return c.put(1, 0, uint64(d.preopen), typePipe, 1, 0, 0, 0, 0)
	}
	return c.putStat(1, d.node)
}

func (c call) putStat(i int, n *node) errno {
	s := n.stat()
	return c.put(i, s.Dev, s.Ino, fileType(n), s.Nlink, uint64(s.Size), uint64(s.Atim), uint64(s.Mtim), uint64(s.Ctim))
}

func fdSetTimes(c call) errno {
	d, e := c.descriptor(0, rightSetTimes)
	switch {
	case e != 0:
		return e
	case d.node == nil:
		return errnoBADF
	}
	return c.setTimes(d.node, 1)
}

// setTimes sets a file's timestamps from three consecutive WASI arguments, starting at index i. They are the access
// time, the modification time and the flags, which have two bits per timestamp.
func (c call) setTimes(n *node, i int) errno {
	const given, now = 1, 2
	times := [2]int64{esys.UTIME_OMIT, esys.UTIME_OMIT}
	for k := range times {
		switch c.u32(i+2) >> (2 * k) & (given | now) {
		case given:
			times[k] = int64(c.arg[i+k])
		case now:
			times[k] = c.r.now()
		case given | now:
			return errnoINVAL
		}
	}
	return c.fs.toErrno(n.utimens(times[0], times[1]))
}

// fdReaddir implements fd_readdir. It fills the whole buffer, truncating the last entry if necessary. The guest's
// position (cookie) is an index into a saved copy of the listing, so the position stays valid if the guest removes
// entries while it iterates.
func fdReaddir(c call) errno {
	d, e1 := c.wantDir(0, rightReaddir)
	buf, e2 := c.bytes(1, c.u32(2))
	count, e3 := c.bytes(4, 4)
	if e := cmp.Or(e1, e2, e3); e != 0 {
		return e
	}
	if c.arg[3] == 0 || d.listing == nil {
		d.listing = append([]string{".", ".."}, d.node.names()...)
		c.r.sys.moved += uint64(len(d.listing)) * direntSize
	}
	used := 0
	for i := c.arg[3]; i < uint64(len(d.listing)) && used < len(buf) && !d.node.unlinked; i++ {
		name := d.listing[i]
		c.r.sys.moved += uint64(len(name))
		n := d.node.entry(name)
		if n == nil {
			continue
		}
		var head [direntSize]byte
		le.PutUint64(head[:], i+1)
		le.PutUint64(head[8:], n.ino)
		le.PutUint64(head[16:], uint64(len(name))|fileType(n)<<32)
		used += copy(buf[used:], head[:])
		used += copy(buf[used:], name)
	}
	le.PutUint32(count, uint32(used))
	return 0
}
