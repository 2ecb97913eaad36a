package blob_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
)

const swarmSize = 6<<20 + 100

// A tap passes every read from a holder through a function, which may change or delay the data.
type tap struct {
	io.ReadWriteCloser
	see func([]byte)
}

func (c tap) Read(p []byte) (int, error) {
	n, err := c.ReadWriteCloser.Read(p[:min(len(p), 64<<10)])
	c.see(p[:n])
	return n, err
}

// peer returns a Peer whose chunks come from s.
func (l *lan) peer(s *blob.Store, see func([]byte)) blob.Peer {
	return func(_ context.Context, ref record.Ref) (io.ReadWriteCloser, error) {
		near, far := net.Pipe()
		l.wg.Go(func() {
			defer far.Close()
			_ = s.ServeChunks(context.Background(), far, ref, swarmSize)
		})
		return tap{near, see}, nil
	}
}

func only(peers ...blob.Peer) func() []blob.Peer { return func() []blob.Peer { return peers } }

func TestFetchSharedOutlivesABadPeer(t *testing.T) {
	for name, see := range map[string]func([]byte){
		"corrupt": func(b []byte) {
			if len(b) > 1000 {
				b[0]++
			}
		},
		"slow": func([]byte) { time.Sleep(5 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, want := newLAN(t), content(swarmSize, 1)
				origin, id := l.join(1, "", blob.Config{May: allow})
				bad, _ := l.join(2, "", blob.Config{})
				ref := put(t, origin, want)
				put(t, bad, want)
				// After the first download the origin has no fresh chunks, so the second must give up on its peer.
				for name := range byte(2) {
					here, _ := l.join(3+name, t.TempDir(), blob.Config{})
					if err := here.FetchShared(t.Context(), ref, swarmSize, id, only(l.peer(bad, see))); err != nil {
						t.Fatal(err)
					}
					wantBlob(t, here, ref, want)
				}
			})
		})
	}
}

func TestDownloadersExchangeChunks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, want := newLAN(t), content(swarmSize, 1)
		origin, id := l.join(1, t.TempDir(), blob.Config{May: allow})
		ref := put(t, origin, want)
		var sent atomic.Int64
		l.serve[id] = func(ctx context.Context, from record.NodeID, c io.ReadWriteCloser) {
			origin.Serve(ctx, from, slowWriter{c, &sent})
		}
		a, _ := l.join(2, t.TempDir(), blob.Config{})
		b, _ := l.join(3, t.TempDir(), blob.Config{})
		var both sync.WaitGroup
		for here, there := range map[*blob.Store]*blob.Store{a: b, b: a} {
			both.Go(func() {
				peer := l.peer(there, func([]byte) {})
				if err := here.FetchShared(t.Context(), ref, swarmSize, id, only(peer)); err != nil {
					t.Error(err)
				}
			})
		}
		both.Wait()
		wantBlob(t, a, ref, want)
		wantBlob(t, b, ref, want)
		if sent.Load() > swarmSize*11/10 {
			t.Errorf("the origin sent %d bytes of a blob of %d", sent.Load(), swarmSize)
		}
	})
}

// A slowWriter counts the bytes written, and takes 100 ms for each write.
type slowWriter struct {
	io.ReadWriteCloser
	n *atomic.Int64
}

func (w slowWriter) Write(p []byte) (int, error) {
	time.Sleep(100 * time.Millisecond)
	w.n.Add(int64(len(p)))
	return w.ReadWriteCloser.Write(p)
}

// Each stream breaks after one chunk, so the download completes only if every attempt keeps its chunks.
func TestFetchSharedResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, want := newLAN(t), content(swarmSize, 1)
		origin, id := l.join(1, "", blob.Config{May: allow})
		here, _ := l.join(2, t.TempDir(), blob.Config{})
		ref := put(t, origin, want)
		l.cut = func(record.NodeID) int64 { return 3 << 19 }
		if err := here.FetchShared(t.Context(), ref, swarmSize, id, only()); err != nil {
			t.Fatal(err)
		}
		wantBlob(t, here, ref, want)
	})
}

func TestFetchSharedNeedsTheOriginsPermission(t *testing.T) {
	l := newLAN(t)
	origin, id := l.join(1, "", blob.Config{})
	here, _ := l.join(2, t.TempDir(), blob.Config{})
	ref := put(t, origin, content(swarmSize, 1))
	if err := here.FetchShared(t.Context(), ref, swarmSize, id, only()); !errors.Is(err, blob.ErrDenied) {
		t.Errorf("FetchShared = %v", err)
	}
}

// wantFirstChunk is a chunk request for chunk 0.
const wantFirstChunk = "\x00\x00\x00\x04\xa1\x01\x41\x01"

func TestChunkSessionSendsAtMostOneCopy(t *testing.T) {
	s, _ := newLAN(t).join(1, "", blob.Config{})
	ref := put(t, s, content(swarmSize, 1))
	requests := bytes.NewReader(bytes.Repeat([]byte(wantFirstChunk), 10))
	err := s.ServeChunks(t.Context(), &script{Reader: requests}, ref, swarmSize)
	if unread := requests.Len() / len(wantFirstChunk); err != nil || unread != 3 {
		t.Errorf("ServeChunks = %v, and left %d of 10 requests for a blob of 7 chunks", err, unread)
	}
}

// FuzzChunks feeds arbitrary bytes to both ends of a chunk session.
func FuzzChunks(f *testing.F) {
	f.Add([]byte(wantFirstChunk))
	f.Add([]byte("\x00\x00\x00\x06\xa2\x01\x20\x02\x41\xff\x00\x00\x00\x03\xa1\x01\x01x"))
	want := content(1<<20+1, 1)
	f.Fuzz(func(t *testing.T, b []byte) {
		synctest.Test(t, func(t *testing.T) {
			l := newLAN(t)
			origin, id := l.join(1, "", blob.Config{May: allow})
			here, _ := l.join(2, t.TempDir(), blob.Config{})
			ref, size := put(t, origin, want), int64(len(want))
			_ = origin.ServeChunks(t.Context(), &script{Reader: bytes.NewReader(b)}, ref, size)
			peer := func(context.Context, record.Ref) (io.ReadWriteCloser, error) {
				return &script{Reader: bytes.NewReader(b)}, nil
			}
			if err := here.FetchShared(t.Context(), ref, size, id, only(peer)); err != nil {
				t.Fatal(err)
			}
			wantBlob(t, here, ref, want)
		})
	})
}
