package engine

import (
	"context"
	"encoding/binary"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/tetratelabs/wazero/api"
	esys "github.com/tetratelabs/wazero/experimental/sys"
	"github.com/tetratelabs/wazero/sys"

	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
)

// legacy runs wazero's WASI implementation on the engine's file system. It is used only to replay transcripts and
// resume snapshots that do not specify a WASI version. Those need exactly the call results that wazero gives, because
// any difference could change the guest's fuel use. The behaviour of this file must therefore never change.
type legacy struct {
	r       *run
	rewired bool // the guest has closed or renumbered a preopened descriptor
}

// adoptVersion takes the version string of a transcript or snapshot, and switches the run to legacy WASI if that
// version needs it. It reports whether the run's version now matches.
func (r *run) adoptVersion(ran string) bool {
	if own := r.eng.cfg.Ran; ran != own && ran == sandbox.WithLegacyWASI(own) {
		r.sys.fs.legacy = &legacy{r: r}
	}
	return ran == r.ran()
}

// ran returns the software versions that the run's results depend on.
func (r *run) ran() string {
	if r.sys.fs.legacy != nil {
		return sandbox.WithLegacyWASI(r.eng.cfg.Ran)
	}
	return r.eng.cfg.Ran
}

func (l *legacy) call(ctx context.Context, name string, m api.Module, s []uint64) {
	switch name {
	case "fd_close":
		l.rewired = l.rewired || uint32(s[0]) < firstFile
	case "fd_renumber":
		l.rewired = l.rewired || uint32(s[0]) < firstFile || uint32(s[1]) < firstFile
		if uint32(s[1]) > maxOpen { // wazero would grow its descriptor table to this size
			s[0] = errnoBADF
			return
		}
	}
	l.r.eng.wasi[name].Call(ctx, m, s)
	if f := l.r.sys.fs; f.errno != 0 {
		s[0], f.errno = uint64(f.errno), 0
	}
}

// descriptors lists the guest's open descriptors, and the files that are unlinked but still open. wazero does not
// expose its table, so this calls fd_sync on each descriptor and observes which file gets the Sync call.
func (l *legacy) descriptors(ctx context.Context, g api.Module) (all []snapshot.Open, unlinked []*node, err error) {
	r := l.r
	if l.rewired {
		return nil, nil, errLater
	}
	if r.sys.fs.open == 0 {
		return nil, nil, nil
	}
	var stack [1]uint64
	for fd := uint32(firstFile); fd <= firstFile+maxOpen; fd++ {
		r.sys.fs.synced, stack[0] = nil, uint64(fd)
		r.eng.wasi["fd_sync"].Call(ctx, g, stack[:])
		var n *node
		switch o := r.sys.fs.synced.(type) {
		case *openFile:
			n = o.node
			all = append(all, snapshot.Open{
				FD: fd, Inode: n.ino, Path: o.path, Position: o.pos, Append: o.append, Reads: o.reads, Writes: o.writes,
			})
		case *openDir:
			// A directory cannot be snapshotted while the guest is listing it, because wazero holds some of its
			// entries in a private buffer.
			n = o.node
			if o.begun {
				return nil, nil, errLater
			}
			all = append(all, snapshot.Open{FD: fd, Inode: n.ino, Path: o.path})
		}
		if n != nil && n.unlinked && !slices.Contains(unlinked, n) {
			unlinked = append(unlinked, n)
		}
	}
	return all, unlinked, nil
}

// reopen restores the guest's open files under their original descriptors. Each file is opened at the lowest free
// descriptor and then renumbered. The paths are passed through guest memory, so memory must be restored afterwards.
func (l *legacy) reopen(ctx context.Context, g api.Module, list []snapshot.Open, byInode map[uint64]*node) error {
	r := l.r
	const root = firstFile - 1
	if len(list) > 0 { // wazero opens the root directory lazily. Force it open first, as happened in the original run.
		r.eng.wasi["fd_sync"].Call(ctx, g, []uint64{root})
	}
	last := uint32(root)
	for _, o := range list {
		if o.FD <= last || o.FD > firstFile+maxOpen || g.Memory() == nil {
			return fmt.Errorf("%w: descriptor %d", snapshot.ErrFormat, o.FD)
		}
		last = o.FD
		file, err := r.sys.fs.restoreOpenFile(o, byInode[o.Inode])
		if err != nil {
			return err
		}
		r.sys.fs.reopen = file
		const at, path = 0, 8
		if !g.Memory().WriteString(path, o.Path) {
			return fmt.Errorf("%w: path %.60q", snapshot.ErrFormat, o.Path)
		}
		stack := [9]uint64{root, 0, path, uint64(len(o.Path)), 0, 0, 0, 0, at}
		r.eng.wasi["path_open"].Call(ctx, g, stack[:])
		b, _ := g.Memory().Read(at, 4)
		if stack[0] != 0 || r.sys.fs.reopen != nil {
			return fmt.Errorf("%w: path %.60q", snapshot.ErrFormat, o.Path)
		}
		if fd := binary.LittleEndian.Uint32(b); fd != o.FD {
			stack[0], stack[1] = uint64(fd), uint64(o.FD)
			r.eng.wasi["fd_renumber"].Call(ctx, g, stack[:2])
		}
	}
	return nil
}

// split splits a path from wazero, which is relative to the root and may end with a slash.
func split(path string) (parts []string, wantDir bool, errno esys.Errno) {
	if len(path) > maxPath {
		return nil, false, esys.ENAMETOOLONG
	}
	for p := range strings.SplitSeq(path, "/") {
		switch {
		case p == "" || p == ".":
		case p == "..":
			return nil, false, esys.EPERM
		case len(p) > maxName:
			return nil, false, esys.ENAMETOOLONG
		default:
			parts = append(parts, p)
		}
	}
	return parts, strings.HasSuffix(path, "/"), 0
}

// find returns the node at path.
func (f *fileSystem) find(path string) (*node, esys.Errno) {
	parts, wantDir, errno := split(path)
	if errno != 0 {
		return nil, errno
	}
	n, errno := f.follow(parts)
	if errno == 0 && wantDir && !n.isDir() {
		return nil, esys.ENOTDIR
	}
	return n, errno
}

func (f *fileSystem) follow(parts []string) (*node, esys.Errno) {
	n := f.root
	for _, p := range parts {
		if !n.isDir() {
			return nil, esys.ENOTDIR
		}
		if n = n.children[p]; n == nil {
			return nil, esys.ENOENT
		}
	}
	return n, 0
}

func (f *fileSystem) entryAt(path string) (dirEntry, esys.Errno) {
	parts, wantDir, errno := split(path)
	if errno != 0 {
		return dirEntry{}, errno
	}
	if len(parts) == 0 {
		return dirEntry{node: f.root, wantDir: true}, 0
	}
	dir, errno := f.follow(parts[:len(parts)-1])
	if errno != 0 {
		return dirEntry{}, errno
	}
	if !dir.isDir() {
		return dirEntry{}, esys.ENOTDIR
	}
	name := parts[len(parts)-1]
	return dirEntry{dir, name, dir.children[name], wantDir}, 0
}

// Stat implements sys.FS.
func (f *fileSystem) Stat(path string) (sys.Stat_t, esys.Errno) {
	n, errno := f.find(path)
	if errno != 0 {
		return sys.Stat_t{}, errno
	}
	return n.stat(), 0
}

// Lstat implements sys.FS; there are no links.
func (f *fileSystem) Lstat(path string) (sys.Stat_t, esys.Errno) { return f.Stat(path) }

// Chmod implements sys.FS. It has no effect because modes are not stored.
func (f *fileSystem) Chmod(path string, _ fs.FileMode) esys.Errno {
	_, errno := f.find(path)
	return errno
}

// Utimens implements sys.FS.
func (f *fileSystem) Utimens(path string, atime, mtime int64) esys.Errno {
	n, errno := f.find(path)
	if errno != 0 {
		return errno
	}
	return n.utimens(atime, mtime)
}

// Link implements sys.FS.
func (f *fileSystem) Link(_, _ string) esys.Errno { return esys.ENOTSUP }

// Symlink implements sys.FS.
func (f *fileSystem) Symlink(_, _ string) esys.Errno { return esys.ENOTSUP }

// Readlink implements sys.FS.
func (f *fileSystem) Readlink(path string) (string, esys.Errno) {
	if _, errno := f.find(path); errno != 0 {
		return "", errno
	}
	return "", esys.EINVAL
}

// Rmdir implements sys.FS.
func (f *fileSystem) Rmdir(path string) esys.Errno { return f.at(path, f.rmdir) }

// Unlink implements sys.FS.
func (f *fileSystem) Unlink(path string) esys.Errno { return f.at(path, f.unlink) }

// Mkdir implements sys.FS.
func (f *fileSystem) Mkdir(path string, _ fs.FileMode) esys.Errno { return f.at(path, f.mkdir) }

func (f *fileSystem) at(path string, do func(dirEntry) esys.Errno) esys.Errno {
	p, errno := f.entryAt(path)
	if errno != 0 {
		return errno
	}
	return do(p)
}

// Rename implements sys.FS.
func (f *fileSystem) Rename(from, to string) esys.Errno {
	a, errno := f.entryAt(from)
	if errno != 0 {
		return errno
	}
	b, errno := f.entryAt(to)
	if errno != 0 {
		return errno
	}
	if errno := mayRename(a, b); errno != 0 || a.node == b.node {
		return errno
	}
	if a.node.isDir() && a.node.area != b.dir.area {
		return f.fail(errnoXDEV)
	}
	return f.rename(a, b)
}

// OpenFile implements sys.FS.
func (f *fileSystem) OpenFile(path string, flag esys.Oflag, _ fs.FileMode) (esys.File, esys.Errno) {
	if o := f.reopen; o != nil {
		f.reopen = nil
		return o, 0
	}
	p, errno := f.entryAt(path)
	if errno != 0 {
		return nil, errno
	}
	return f.openEntry(p, path, flag)
}
