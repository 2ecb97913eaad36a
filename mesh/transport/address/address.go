// Package address parses user-supplied addresses, lists this machine's addresses, and stores the known addresses of a
// mesh's nodes. The package has no in-memory state and is safe for concurrent use.
//
// An address is only a hint. The node that responds there must still authenticate with its key.
package address

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Port is the default port for addresses that do not specify one.
const Port = "7117"

var hostName = regexp.MustCompile(`^[a-zA-Z0-9_][a-zA-Z0-9_.-]{0,253}$`)

// Parse normalises HOST or HOST:PORT to host:port. An IPv6 address needs brackets only if a port follows.
func Parse(s string) (string, error) {
	text := strings.TrimSpace(s)
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		host, port = strings.TrimSuffix(strings.TrimPrefix(text, "["), "]"), Port
	}
	ip, notIP := netip.ParseAddr(host)
	named := hostName.MatchString(host) && strings.Trim(host, "0123456789.") != ""
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || notIP != nil && !named ||
		len(ip.Zone()) > 64 {
		return "", fmt.Errorf("invalid address %.300q: use HOST or HOST:PORT, such as 192.0.2.7:%s", s, Port)
	}
	return net.JoinHostPort(host, port), nil
}

// A Scope describes from where an address is reachable.
type Scope int

// Scopes, from widest to narrowest.
const (
	Internet Scope = iota // public IP addresses and host names
	Network               // a private network or VPN
	Machine
)

// The shared prefix is the address range used by carrier-grade NAT and some VPNs (RFC 6598).
var shared = netip.MustParsePrefix("100.64.0.0/10")

// ScopeOf returns the scope of host:port.
func ScopeOf(addr string) Scope {
	host, _, _ := net.SplitHostPort(addr)
	ip, _ := netip.ParseAddr(host)
	switch {
	case host == "localhost", ip.IsLoopback(), ip.IsUnspecified():
		return Machine
	case ip.IsPrivate(), ip.IsLinkLocalUnicast(), shared.Contains(ip):
		return Network
	}
	return Internet
}

// bridges matches the names of interfaces that lead only to local containers and virtual machines.
var bridges = regexp.MustCompile(`^(docker|br-|virbr|cni|podman|lxcbr|lxdbr|vmnet|vboxnet)`)

// Local returns this machine's addresses, ordered by how likely other machines are to reach them: IPv4 before IPv6,
// and public before private. It returns the loopback address if there is no other.
func Local() []string {
	var list []string
	interfaces, _ := net.Interfaces() // on error, fall back to loopback
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() && i.Flags&net.FlagUp != 0 &&
				!bridges.MatchString(i.Name) {
				list = append(list, net.JoinHostPort(n.IP.String(), Port))
			}
		}
	}
	if len(list) == 0 {
		return []string{"127.0.0.1:" + Port}
	}
	slices.SortStableFunc(list, func(a, b string) int {
		return cmp.Or(strings.Count(a, "[")-strings.Count(b, "["), int(ScopeOf(a)-ScopeOf(b)))
	})
	return list[:min(len(list), Max)]
}
