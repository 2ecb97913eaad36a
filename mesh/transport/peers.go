package transport

import (
	"bytes"
	"cmp"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/quic-go/quic-go"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/candidate"
)

// A PeerInfo describes a path to a connected peer, as listed by `meshctl node peers`.
type PeerInfo struct {
	ID   record.NodeID
	Path string // "direct", "relay", "self", or "tcp" if UDP is blocked
	Addr string // current remote address, or the gateway of a relay
	RTT  time.Duration
	Why  string // why this path is in use
}

// Peers returns the paths to the connected peers, sorted by ID. Connections that share a path are listed once.
func (e *Endpoint) Peers() []PeerInfo {
	var list []PeerInfo
	e.mu.Lock()
	for p, conns := range e.conns {
		for _, conn := range conns {
			if conn.Context().Err() == nil {
				list = append(list, e.describe(p.id, conn))
			}
		}
	}
	e.mu.Unlock()
	byPath := func(a, b PeerInfo) int {
		return cmp.Or(bytes.Compare(a.ID[:], b.ID[:]), cmp.Compare(a.Path, b.Path), cmp.Compare(a.Addr, b.Addr))
	}
	// The subtraction wraps around for a connection without an RTT sample, which therefore sorts last.
	slices.SortFunc(list, func(a, b PeerInfo) int {
		return cmp.Or(byPath(a, b), cmp.Compare(uint64(a.RTT)-1, uint64(b.RTT)-1))
	})
	return slices.CompactFunc(list, func(a, b PeerInfo) bool { return byPath(a, b) == 0 })
}

func (e *Endpoint) describe(id record.NodeID, conn *quic.Conn) PeerInfo {
	info := PeerInfo{ID: id, Path: "direct", Addr: conn.RemoteAddr().String(), RTT: conn.ConnectionStats().MinRTT}
	t, at := tunnelOf(conn), candidate.PeerAt(conn.RemoteAddr()).Seen
	switch {
	case t != nil && t.relay != nil:
		info.Path, info.Why = "relay", t.relay.Why
	case t != nil:
		info.Path, info.Why = "tcp", "UDP gets no answer"
	case id == e.id:
		info.Path, info.Why = "self", "the peer is this node"
	case at.Addr().IsLoopback():
		info.Why = "the peer is on this machine"
	case !candidate.Public(at):
		info.Why = "the peer is on a local network"
	case at.Addr().Is6():
		info.Why = "UDP gets through over IPv6"
	default:
		info.Why = "UDP gets through over IPv4"
	}
	return info
}

// RemoteAddr returns the address of a peer's newest Control connection, or nil if there is none.
func (e *Endpoint) RemoteAddr(id record.NodeID) net.Addr {
	e.mu.Lock()
	defer e.mu.Unlock()
	if conn := e.liveLocked(peer{id, Control}); conn != nil {
		return conn.RemoteAddr()
	}
	return nil
}

// A Path describes how a peer is reached, or why it is unreachable.
type Path struct {
	Node  record.NodeID
	Way   string // transport: udp, tcp or none
	Addr  string
	Proxy string // proxy used by the TCP connection, if any
	RTT   record.Millis
	Why   string // reason why UDP is not in use
}

// Path reports how requests currently reach a peer, or why the last dial failed. It sends no packets.
func (e *Endpoint) Path(id record.NodeID) Path {
	e.mu.Lock()
	defer e.mu.Unlock()
	conn := e.liveLocked(peer{id, Control})
	if conn == nil {
		return Path{Node: id, Way: "none", Why: cmp.Or(e.routes[id].err, errors.New("not connected")).Error()}
	}
	p := Path{Node: id, Way: "udp", Addr: conn.RemoteAddr().String(), RTT: record.Span(conn.ConnectionStats().MinRTT)}
	if t := tunnelOf(conn); t != nil {
		p.Way, p.Proxy, p.Why = "tcp", t.proxy, "UDP gets no answer"
	}
	return p
}

// Local reports whether a peer runs on this machine, judging by the IP address of its blob-transfer connection.
func (e *Endpoint) Local(id record.NodeID) bool {
	e.mu.Lock()
	conn := e.liveLocked(peer{id, Blob})
	e.mu.Unlock()
	if _, real := e.tr.Conn.(*net.UDPConn); !real || conn == nil {
		return false
	}
	remote, ok := conn.RemoteAddr().(*net.UDPAddr)
	if !ok || remote.IP.IsLoopback() {
		return ok
	}
	own, _ := net.InterfaceAddrs() // on error, treat the peer as remote
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(remote.IP)
	})
}

// RTT returns the round-trip time to a connected peer without sending packets. It uses the lowest sample from any of
// the peer's connections, because an average would be inflated by queueing under load. The result includes the peer's
// processing time.
func (e *Endpoint) RTT(id record.NodeID) (time.Duration, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var best time.Duration
	for _, proto := range []string{Control, Blob, Lane, Direct, Raft} {
		for _, conn := range e.conns[peer{id, proto}] {
			rtt := conn.ConnectionStats().MinRTT
			if conn.Context().Err() == nil && rtt > 0 && (best == 0 || rtt < best) {
				best = rtt
			}
		}
	}
	return best, best > 0
}
