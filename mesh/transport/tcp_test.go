package transport_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/transport"
)

// A firewall drops incoming packets unless its "open" flag is set.
type firewall struct {
	net.PacketConn
	open atomic.Bool
}

func (f *firewall) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		if n, from, err := f.PacketConn.ReadFrom(b); err != nil || f.open.Load() {
			return n, from, err
		}
	}
}

// behindFirewall starts an endpoint that receives no UDP but accepts TCP on the same port.
func behindFirewall(t *testing.T) (*transport.Endpoint, *firewall) {
	for {
		f := &firewall{PacketConn: socket(t)}
		if l, err := net.Listen("tcp", f.LocalAddr().String()); err == nil {
			e, stop := serve(t, f, certificate(t), transport.Config{TCP: []net.Listener{l}}, echoHandlers)
			t.Cleanup(stop)
			return e, f
		}
		f.Close()
	}
}

func TestFallsBackToTCPAndReturnsToUDP(t *testing.T) {
	gateway, fw := behindFirewall(t)
	provider := start(t, echoHandlers)
	provider.Learn(gateway.ID(), gateway.Addr())
	echo(t, provider, gateway.ID())
	echo(t, gateway, provider.ID())
	if p := provider.Path(gateway.ID()); p.Way != "tcp" || p.Why == "" || p.Addr != gateway.Addr().String() {
		t.Errorf("path = %+v", p)
	}
	fw.open.Store(true)
	provider.AgeRoute(gateway.ID())
	for end := time.Now().Add(time.Minute); provider.Path(gateway.ID()).Way != "udp"; echo(t, provider, gateway.ID()) {
		if time.Now().After(end) {
			t.Fatal("the path is still TCP although UDP works again")
		}
	}
}

// connectProxy starts an HTTP CONNECT proxy for one target address, with user "a" and password "b".
func connectProxy(t *testing.T, to string) *url.URL {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect || r.Host != to || r.Header.Get("Proxy-Authorization") != "Basic YTpi" {
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}
		far, err := net.Dial("tcp", to)
		if err != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		near, _, _ := http.NewResponseController(w).Hijack()
		io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { io.Copy(far, near); far.Close() }()
		io.Copy(near, far)
		near.Close()
	}))
	t.Cleanup(s.Close)
	return &url.URL{Scheme: "http", Host: s.Listener.Addr().String(), User: url.UserPassword("a", "b")}
}

func TestThroughProxy(t *testing.T) {
	t.Parallel()
	gateway, _ := behindFirewall(t)
	proxy := connectProxy(t, gateway.Addr().String())
	provider := start(t, echoHandlers, transport.Config{Proxy: http.ProxyURL(proxy)})
	provider.Learn(gateway.ID(), gateway.Addr())
	echo(t, provider, gateway.ID())
	if p := provider.Path(gateway.ID()); p.Way != "tcp" || p.Proxy != proxy.Host {
		t.Errorf("path = %+v", p)
	}
	proxy.User = url.UserPassword("a", "hidden")
	_, err := provider.Open(t.Context(), gateway.ID(), transport.Blob)
	if s := fmt.Sprint(err); !strings.Contains(s, "the proxy connection failed") || !strings.Contains(s, "407") ||
		strings.Contains(s, "hidden") {
		t.Errorf("with a wrong password: %v", err)
	}
}

func TestPeerIsAuthenticatedInsideTunnel(t *testing.T) {
	t.Parallel()
	gateway, _ := behindFirewall(t)
	provider := client(t)
	provider.Learn(record.NodeID{1}, gateway.Addr())
	if _, err := provider.Open(t.Context(), record.NodeID{1}, transport.Control); !strings.Contains(fmt.Sprint(err),
		"a different node responded at that address") {
		t.Errorf("Open = %v", err)
	}
}

// A smallMTUConn drops packets that would not fit an IPv6 path with an MTU of 1280.
type smallMTUConn struct{ net.PacketConn }

func (n smallMTUConn) WriteTo(b []byte, to net.Addr) (int, error) {
	if len(b) > 1280-48 {
		return len(b), nil
	}
	return n.PacketConn.WriteTo(b, to)
}

func TestSmallMTU(t *testing.T) {
	gateway, stop := serve(t, smallMTUConn{socket(t)}, certificate(t), transport.Config{}, echoHandlers)
	defer stop()
	provider, stop := serve(t, smallMTUConn{socket(t)}, certificate(t), transport.Config{}, echoHandlers)
	defer stop()
	provider.Learn(gateway.ID(), gateway.Addr())
	echo(t, provider, gateway.ID())
}
