package web

import (
	"net"
	"net/netip"
	"testing"
)

func TestSocketIsOwnOnlyWhileItIsOpen(t *testing.T) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	server := l.Addr().(*net.TCPAddr).AddrPort()
	if !isOwnSocket(server, netip.AddrPort{}) {
		t.Error("the listener is not recognised")
	}
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	client := conn.LocalAddr().(*net.TCPAddr).AddrPort()
	if !isOwnSocket(client, server) {
		t.Error("an open connection is not recognised")
	}
	if isOwnSocket(server, netip.AddrPortFrom(client.Addr(), 1)) {
		t.Error("the listener stands in for a connection that does not exist")
	}
	conn.Close()
	if uid, err := userOfSocket(client, server); err == nil {
		t.Errorf("a closed connection belongs to user %d", uid)
	}
}
