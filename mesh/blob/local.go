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
	"idlemesh/mesh/atomicfile"
)

// Peers on the same machine bypass the network. A transfer uses a dedicated Unix socket, and stores on the same file
// system share a blob through a hard link.

// socketWait is how long a Unix socket listens for the peer that requested it.
const socketWait = 5 * time.Second

// socketOf returns the Unix socket address for a peer's secret token. The address contains only a hash of the token.
// This keeps the token secret, and keeps a peer from choosing the address of an unrelated socket.
func socketOf(token record.Ref) *net.UnixAddr {
	name := "idlemesh-" + Sum(token[:]).String()[:26]
	if runtime.GOOS == "linux" {
		// Use an abstract socket, because a socket file would be invisible to a service that has a private /tmp.
		return &net.UnixAddr{Net: "unix", Name: "@" + name}
	}
	return &net.UnixAddr{Net: "unix", Name: filepath.Join(os.TempDir(), name)}
}

// A socket is a Unix connection that, when closed, also closes the QUIC stream that negotiated it.
type socket struct {
	*net.UnixConn
	stream io.Closer
}

func (s socket) Close() error { return errors.Join(s.UnixConn.Close(), s.stream.Close()) }

func dialSocket(l *timeoutConn, token record.Ref) (io.ReadWriteCloser, error) {
	if _, err := roundTrip(l, opSocket, token); err != nil {
		return nil, err
	}
	c, err := connectSocket(token)
	if err != nil {
		return nil, err
	}
	l.release()
	return socket{c, l}, nil
}

// connectSocket connects to a token's socket, and presents the token.
func connectSocket(token record.Ref) (*net.UnixConn, error) {
	c, err := net.DialUnix("unix", nil, socketOf(token))
	if err != nil {
		return nil, err
	}
	if _, err := c.Write(token[:]); err != nil {
		c.Close()
		return nil, err
	}
	_ = c.SetWriteBuffer(groupBytes) // on error, the smaller default buffer only costs speed
	return c, nil
}

// serveSocket listens on the token's Unix socket and serves one request if the client presents the token.
func (s *Store) serveSocket(ctx context.Context, from record.NodeID, l *timeoutConn, token record.Ref) {
	ln, err := net.ListenUnix("unix", socketOf(token))
	if err != nil {
		refuse(l, "cannot listen on a Unix socket")
		return
	}
	defer ln.Close()
	short, cancel := context.WithTimeout(ctx, socketWait)
	defer cancel()
	context.AfterFunc(short, func() { ln.Close() })
	if frames.Write(l, nil, response{}) != nil {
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

// serveStoreDir sends the store's directory to a peer that is allowed to read the blob.
func (s *Store) serveStoreDir(from record.NodeID, l *timeoutConn, ref record.Ref) {
	dir, err := filepath.Abs(s.dir)
	if err != nil || s.dir == "" || !s.cfg.May(from, ref, false) {
		refuse(l, "store directory is not available")
		return
	}
	_ = frames.Write(l, nil, response{Text: dir}) // the peer may have disconnected
}

// hardLinkFrom tries to hard-link a local holder's blob file into this store, and reports whether the store then has
// the blob. This works only for the same user and file system. The linked file is verified like any other.
func (s *Store) hardLinkFrom(ctx context.Context, ref record.Ref, size int64, from record.NodeID) bool {
	if _, ok := s.opener.(Network); !ok || s.dir == "" || size <= groupBytes {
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
	a, err := roundTrip(l, opStoreDir, ref)
	if err != nil {
		return false
	}
	theirs, ours := largePath(a.Text, ref), s.largePath(ref)
	e := &entry{ref: ref, size: size}
	if i, err := os.Lstat(theirs); err != nil || !i.Mode().IsRegular() || !ownFile(i) || sizeOf(i.Size()) != size ||
		s.reserve(e.cost()) != nil {
		return false
	}
	if makeDir(filepath.Dir(ours)) != nil || os.Link(theirs, ours) != nil ||
		atomicfile.SyncDir(filepath.Dir(ours)) != nil {
		s.release(e.cost())
		return false
	}
	s.mu.Lock()
	s.insertLocked(e)
	s.mu.Unlock()
	return s.hasIntact(ref)
}
