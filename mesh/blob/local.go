package blob

import (
	"context"
	"crypto/subtle"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/durable"
)

// Peers on one machine need no network. A transfer goes through a Unix socket that is made
// for it, and stores on one disk share a blob's file.

// socketWait is how long a socket waits for the peer that asked for it.
const socketWait = 5 * time.Second

// socketOf follows from the token that the peer sent in secret, so that neither side can
// point the other to a socket of somebody else's, and the name gives the token to nobody.
func socketOf(token record.Ref) *net.UnixAddr {
	name := "idlemesh-" + Sum(token[:]).String()[:26]
	if runtime.GOOS == "linux" {
		return &net.UnixAddr{Net: "unix", Name: "@" + name} // no file, so that services with a /tmp of their own have it too
	}
	return &net.UnixAddr{Net: "unix", Name: filepath.Join(os.TempDir(), name)}
}

// A socket ends with the stream that asked for it.
type socket struct {
	*net.UnixConn
	stream io.Closer
}

func (s socket) Close() error { return errors.Join(s.UnixConn.Close(), s.stream.Close()) }

func dialSocket(l *link, token record.Ref) (io.ReadWriteCloser, error) {
	if _, err := ask(l, opSocket, token); err != nil {
		return nil, err
	}
	c, err := net.DialUnix("unix", nil, socketOf(token))
	if err != nil {
		return nil, err
	}
	if _, err := c.Write(token[:]); err != nil {
		c.Close()
		return nil, err
	}
	_ = c.SetWriteBuffer(group) // a smaller one is only slower
	l.release()
	return socket{c, l}, nil
}

// serveSocket serves one request of whoever brings the token to its socket.
func (s *Store) serveSocket(ctx context.Context, from record.NodeID, l *link, token record.Ref) {
	ln, err := net.ListenUnix("unix", socketOf(token))
	if err != nil {
		refuse(l, "no socket")
		return
	}
	defer ln.Close()
	short, cancel := context.WithTimeout(ctx, socketWait)
	defer cancel()
	context.AfterFunc(short, func() { ln.Close() })
	if writeFrame(l, answer{}) != nil {
		return
	}
	c, err := ln.AcceptUnix()
	if err != nil {
		return
	}
	defer c.Close()
	stop := context.AfterFunc(short, func() { c.Close() })
	var got record.Ref
	if _, err := io.ReadFull(c, got[:]); err == nil && stop() && subtle.ConstantTimeCompare(got[:], token[:]) == 1 {
		l.release()
		s.serve(ctx, from, c, false)
	}
}

// serveFolder tells a peer that may read a blob where this store is.
func (s *Store) serveFolder(from record.NodeID, l *link, ref record.Ref) {
	dir, err := filepath.Abs(s.dir)
	if err != nil || s.dir == "" || !s.cfg.May(from, ref, false) {
		refuse(l, "no folder")
		return
	}
	_ = writeFrame(l, answer{Text: dir}) // it may be gone
}

// share makes a holder's file of a blob this store's too, and reports whether the blob is here
// then. The file system allows that for one user on one disk. The bytes are checked like any.
func (s *Store) share(ctx context.Context, ref record.Ref, size int64, from record.NodeID) bool {
	if _, ok := s.opener.(Network); !ok || s.dir == "" || size <= group {
		return false
	}
	l, err := s.dial(ctx, from)
	if err != nil {
		return false
	}
	defer l.Close()
	if !s.local(from) {
		return false
	}
	a, err := ask(l, opFolder, ref)
	if err != nil {
		return false
	}
	theirs, ours := largePath(a.Text, ref), s.largePath(ref)
	e := &entry{ref: ref, size: size}
	if i, err := os.Lstat(theirs); err != nil || !i.Mode().IsRegular() || !ownFile(i) || sizeOf(i.Size()) != size || s.reserve(e.cost()) != nil {
		return false
	}
	if makeDir(filepath.Dir(ours)) != nil || os.Link(theirs, ours) != nil || durable.SyncDir(filepath.Dir(ours)) != nil {
		s.release(e.cost())
		return false
	}
	s.mu.Lock()
	s.insertLocked(e)
	s.mu.Unlock()
	return s.holds(ref)
}
