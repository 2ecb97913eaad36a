// Package candidate selects the addresses at which two peers try to reach each other directly, which ICE (RFC 8445)
// calls candidates. Its functions are pure.
package candidate

import (
	"net"
	"net/netip"
	"slices"

	"idlemesh/mesh/transport/address"
)

const (
	// Max is the largest number of addresses that Parse returns.
	Max = 8
	// minPort excludes the well-known ports, so that a peer cannot aim packets at DNS, NTP and similar services.
	minPort = 1024
	maxText = 64 // bytes; the longest IPv6 address with a port has 53
)

// Parse returns the distinct valid addresses among the first Max of an untrusted list. A valid address is a unicast
// or loopback IP address with an unprivileged port. Host names and link-local addresses are not valid.
func Parse(list []string) (valid []netip.AddrPort) {
	for _, s := range list[:min(len(list), Max)] {
		if len(s) > maxText {
			continue
		}
		a, err := netip.ParseAddrPort(s)
		if err != nil || a.Addr().Zone() != "" || a.Port() < minPort {
			continue
		}
		ip := a.Addr().Unmap()
		a = netip.AddrPortFrom(ip, a.Port())
		if (ip.IsGlobalUnicast() || ip.IsLoopback()) && !slices.Contains(valid, a) {
			valid = append(valid, a)
		}
	}
	return valid
}

// A Peer is one end of a path, as its gateway sees it.
type Peer struct {
	// Seen is the source address of the peer's connection to the gateway.
	Seen netip.AddrPort
	// UDP is false if that connection uses TCP, in which case the port of Seen is not a candidate.
	UDP bool
}

// PeerAt returns the peer whose connection comes from a. A nil address yields the zero Peer.
func PeerAt(a net.Addr) Peer {
	if a == nil {
		return Peer{}
	}
	seen, _ := netip.ParseAddrPort(a.String())
	return Peer{netip.AddrPortFrom(seen.Addr().Unmap(), seen.Port()), a.Network() == "udp"}
}

// Observed returns the server-reflexive candidate of p for the other peer: a list of one address or none.
func (p Peer) Observed(other Peer) []string {
	if !p.UDP || p.Seen.Addr().IsLoopback() && !other.Seen.Addr().IsLoopback() {
		return nil
	}
	return p.reachable(Parse([]string{p.Seen.String()}), other)
}

// Claimed returns the host candidates of p for the other peer, chosen from the addresses that p claims to have.
func (p Peer) Claimed(claims []string, other Peer) []string {
	return p.reachable(slices.DeleteFunc(Parse(claims), func(a netip.AddrPort) bool {
		return a.Addr().IsLoopback() || p.UDP && a == p.Seen
	}), other)
}

// reachable drops private addresses unless both peers appear to be on one private network. Elsewhere, such an address
// would belong to an unrelated host.
func (p Peer) reachable(addrs []netip.AddrPort, other Peer) (list []string) {
	sameNetwork := p.Seen.IsValid() && p.Seen.Addr() == other.Seen.Addr() || !Public(p.Seen) && !Public(other.Seen)
	for _, a := range addrs {
		if sameNetwork || Public(a) {
			list = append(list, a.String())
		}
	}
	return list
}

// Public reports whether a is neither a loopback address nor an address on a private network.
func Public(a netip.AddrPort) bool { return address.ScopeOf(a.String()) == address.Internet }
