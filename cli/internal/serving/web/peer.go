package web

import (
	"net"
	"net/http"
	"net/netip"
	"os"
)

// isOwnSocket reports whether the system confirms that this process's user has opened a TCP socket.
func isOwnSocket(local, remote netip.AddrPort) bool {
	uid, err := userOfSocket(local, remote)
	return err == nil && uid == os.Geteuid()
}

// isFromOwnUser reports whether a request comes from a process of the user who runs the server.
func isFromOwnUser(r *http.Request) bool {
	accepted := r.Context().Value(http.LocalAddrContextKey)
	if accepted == nil { // This process has made the request itself, without a connection.
		return true
	}
	server, isTCP := accepted.(*net.TCPAddr)
	client, err := netip.ParseAddrPort(r.RemoteAddr)
	return isTCP && err == nil && isOwnSocket(client, server.AddrPort())
}
