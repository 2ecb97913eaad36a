package transport

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"

	"idlemesh/ledger/record"
)

func TestDescribeDialError(t *testing.T) {
	silent, cancel := context.WithTimeoutCause(t.Context(), 0, errHandshakeTimeout)
	defer cancel()
	for name, tc := range map[string]struct {
		ctx  context.Context
		err  error
		want string
		path bool
	}{
		"protocol": {
			t.Context(), &quic.TransportError{ErrorCode: alertNoProtocol, Remote: true},
			"does not support protocol idlemesh/1", false,
		},
		"version": {
			t.Context(), &quic.VersionNegotiationError{Theirs: []quic.Version{7}}, "other QUIC versions", false,
		},
		"handshake": {t.Context(), &quic.HandshakeTimeoutError{}, "no answer within 5s", true},
		"idle":      {t.Context(), &quic.IdleTimeoutError{}, "no answer within 5s", true},
		"too late":  {silent, context.DeadlineExceeded, "no answer within 5s", true},
		"socket":    {t.Context(), net.ErrWriteToConnected, "no path", true},
		"alert": {
			t.Context(), &quic.TransportError{ErrorCode: 0x12a, Remote: true, ErrorMessage: "bad certificate"},
			"bad certificate", false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			err := describeDialError(tc.ctx, peer{proto: Control}, tc.err)
			if !strings.Contains(err.Error(), tc.want) || errors.Is(err, ErrNoPath) != tc.path {
				t.Errorf("describeDialError = %v; want %q, ErrNoPath %v", err, tc.want, tc.path)
			}
		})
	}
}

func TestSmallOrderKeysAreDetected(t *testing.T) {
	pub, _, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct {
		key  string
		want bool
	}{
		"a key":     {hex.EncodeToString(pub), false},
		"identity":  {"01" + strings.Repeat("00", 31), true},
		"order 4":   {strings.Repeat("00", 32), true},
		"order 2":   {"ec" + strings.Repeat("ff", 30) + "7f", true},
		"order 8":   {"26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05", true},
		"no point":  {"02" + strings.Repeat("00", 31), true},
		"too short": {"01", true},
	} {
		t.Run(name, func(t *testing.T) {
			key, err := hex.DecodeString(tc.key)
			if err != nil {
				t.Fatal(err)
			}
			if got := smallOrder(key); got != tc.want {
				t.Errorf("smallOrder = %v", got)
			}
		})
	}
}

func TestAddressValidationAboveHandshakeRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b handshakeLimiter
		for range 3 {
			for i := range 2 * unverifiedHandshakeRate {
				if got := b.overLimit(nil); got != (i >= unverifiedHandshakeRate) {
					t.Fatalf("handshake %d within one second: overLimit = %v", i, got)
				}
			}
			time.Sleep(time.Second)
		}
	})
}

func TestAddressesAreBounded(t *testing.T) {
	e := &Endpoint{routes: map[record.NodeID]peerRoute{}}
	for i := range 100 {
		e.Learn(record.NodeID{}, &net.UDPAddr{Port: i})
		e.Learn(record.NodeID{}, &net.UDPAddr{Port: 5})
	}
	list := e.routes[record.NodeID{}].addrs
	if len(list) != maxAddrs || list[0].String() != ":5" || list[1].String() != ":99" {
		t.Errorf("addresses are %v", list)
	}
}

func TestDiagnosisNamesLikeliestCause(t *testing.T) {
	for want, causes := range map[string][2]error{
		"DNS":                        {&net.DNSError{}, &net.DNSError{}},
		"a firewall drops":           {&net.DNSError{}, errHandshakeTimeout},
		"no node is listening there": {errHandshakeTimeout, syscall.ECONNREFUSED},
		"no route":                   {syscall.ENETUNREACH, syscall.ENETUNREACH},
	} {
		list := dialErrors{{"udp", "a:1", noPathError{causes[0]}}, {"tcp", "a:1", noPathError{causes[1]}}}
		if got := list.diagnosis(); !strings.Contains(got, want) {
			t.Errorf("%v: %q, want %q", causes, got, want)
		}
	}
}

func TestInterleaveAlternatesAddressFamilies(t *testing.T) {
	ip := netip.MustParseAddr
	got := interleave([]netip.Addr{ip("::1"), ip("::2"), ip("::3"), ip("127.0.0.1")})
	if got[0] != ip("::1") || got[1] != ip("127.0.0.1") {
		t.Errorf("interleave = %v", got)
	}
}

// FuzzTunnel feeds arbitrary bytes to a tunnel. The tunnel must never deliver more bytes than it received, and must
// close when its input ends.
func FuzzTunnel(f *testing.F) {
	f.Add([]byte{0, 1, 7, 0, 0, 255, 255, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		s := newTunnels(nil)
		defer s.Close()
		near, far := net.Pipe()
		tun, err := s.add(near, tunnel{})
		if err != nil {
			t.Fatal(err)
		}
		go func() { far.Write(b); far.Close() }()
		for got := 0; ; {
			select {
			case p := <-s.in:
				if got += 2 + len(p.data); got > len(b) || len(p.data) > maxPacket {
					t.Fatalf("got a packet of %d bytes and %d bytes in total from %d bytes of input",
						len(p.data), got, len(b))
				}
			case <-tun.done:
				return
			}
		}
	})
}
