package blob_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/transport"
)

// node starts an endpoint that serves a store.
func node(t testing.TB, dir string, opener func(*transport.Endpoint) blob.Opener) (*blob.Store, *transport.Endpoint) {
	t.Helper()
	pc, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	return nodeOn(t, pc, dir, opener)
}

// streamOnly limits a store to plain QUIC streams, whereas allTransports also enables parallel connections and local
// sockets.
func streamOnly(e *transport.Endpoint) blob.Opener    { return struct{ blob.Opener }{e} }
func allTransports(e *transport.Endpoint) blob.Opener { return e }

func nodeOn(
	t testing.TB, pc net.PacketConn, dir string, opener func(*transport.Endpoint) blob.Opener,
) (*blob.Store, *transport.Endpoint) {
	t.Helper()
	key, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	cert, err := key.Certificate()
	if err != nil {
		t.Fatal(err)
	}
	e, err := transport.New(pc, cert, transport.Config{})
	if err != nil {
		t.Fatal(err)
	}
	s, err := blob.Open(dir, opener(e), blob.Config{May: allow})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() {
		done <- e.Serve(ctx, map[string]transport.Handler{transport.Blob: s.Serve, transport.Lane: s.Serve})
	}()
	t.Cleanup(func() { cancel(); <-done; pc.Close(); s.Close() })
	return s, e
}

func TestOverQUIC(t *testing.T) {
	here, a := node(t, t.TempDir(), streamOnly)
	there, b := node(t, t.TempDir(), streamOnly)
	a.Learn(b.ID(), b.Addr())
	for _, n := range []int{0, 100, 5<<20 + 3} {
		want := content(n, 7)
		ref := put(t, there, want)
		if err := here.Fetch(t.Context(), ref, int64(n), nil, b.ID()); err != nil {
			t.Fatal(err)
		}
		wantBlob(t, here, ref, want)
		want = content(n, 8)
		ref = put(t, there, want)
		// This push reuses the connection that the other endpoint dialled.
		if err := there.Push(t.Context(), ref, a.ID(), nil); err != nil {
			t.Fatal(err)
		}
		wantBlob(t, here, ref, want)
	}
	if err := here.Fetch(t.Context(), record.Ref{1}, -1, nil, b.ID()); !errors.Is(err, blob.ErrMissing) ||
		!strings.Contains(err.Error(), b.ID().Short()) {
		t.Errorf("Fetch = %v", err)
	}
}

func BenchmarkOverQUIC(b *testing.B) {
	here, a := node(b, b.TempDir(), streamOnly)
	there, c := node(b, "", streamOnly)
	a.Learn(c.ID(), c.Addr())
	data := content(64<<20, 1)
	b.Run("fetch", func(b *testing.B) {
		b.SetBytes(int64(len(data)))
		for i := 0; b.Loop(); i++ {
			data[0], data[1] = byte(i), byte(i>>8)
			b.StopTimer()
			ref := put(b, there, data)
			b.StartTimer()
			if err := here.Fetch(b.Context(), ref, -1, nil, c.ID()); err != nil {
				b.Fatal(err)
			}
		}
	})
	c.Learn(a.ID(), a.Addr())
	b.Run("push4", func(b *testing.B) { // four small blobs, which share one stream and one sync
		b.ReportAllocs()
		for i := uint32(0); b.Loop(); i++ {
			tag := []byte{byte(i), byte(i >> 8), byte(i >> 16), byte(i >> 24)}
			refs, err := there.PutAll(0, append(tag, 1), append(tag, 2), append(tag, 3), append(tag, 4))
			if err != nil {
				b.Fatal(err)
			}
			if err := there.PushAll(b.Context(), refs, a.ID(), nil); err != nil {
				b.Fatal(err)
			}
		}
	})
}
