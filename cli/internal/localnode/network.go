package localnode

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/node"
	"idlemesh/mesh/transport/address"
	"idlemesh/mesh/wire"
)

// An AddressView is one network address of a gateway or keeper (ledger replica).
type AddressView struct {
	Node record.NodeID `json:"node"`
	Addr string        `json:"addr"`
}

// KnownAddresses returns the addresses of the given members, in the order in which they are dialled.
func KnownAddresses(home string, members []record.Member) (list []AddressView) {
	book := AddressBook(home).All()
	for _, x := range members {
		for _, addr := range append(book[x.Key.ID()], x.Addr) {
			if v := (AddressView{x.Key.ID(), addr}); addr != "" && !slices.Contains(list, v) {
				list = append(list, v)
			}
		}
	}
	return list
}

// ReadListen parses --listen and --listen-tcp into cfg.
func ReadListen(c *cli.Context, cfg *node.Config) (err error) {
	withPort := func(flag, s string) string {
		if _, _, e := net.SplitHostPort(s); e == nil {
			return s
		}
		addr, e := address.Parse(s)
		if e != nil {
			err = term.Usage("", "node run: --%s: %q: expected HOST:PORT, such as :%s", flag, s, address.Port)
		}
		return addr
	}
	if cfg.Listen != "" {
		cfg.Listen = withPort("listen", cfg.Listen)
	}
	for _, s := range c.StringSlice("listen-tcp") {
		cfg.Network.TCP = append(cfg.Network.TCP, withPort("listen-tcp", s))
	}
	return err
}

// Listen returns the default listen address for a node of mesh m. A gateway or keeper listens on its published port,
// and other nodes listen on any free port. A node that publishes only loopback addresses listens on loopback only.
func Listen(home string, id record.NodeID, m record.Mesh) string {
	x, ok := m.Gateway(id)
	if !ok {
		x, _ = m.Keeper(id)
	}
	addrs := append(AddressBook(home).Told()[id], x.Addr)
	_, port, err := net.SplitHostPort(addrs[0])
	if err != nil {
		return ":0"
	}
	for _, addr := range addrs {
		if at, _ := netip.ParseAddrPort(addr); !at.Addr().IsLoopback() {
			return ":" + port
		}
	}
	return addrs[0]
}

// Loopback converts a listener's address to an address that local processes can dial.
func Loopback(a net.Addr) string {
	u, ok := a.(*net.UDPAddr)
	if !ok || !u.IP.IsUnspecified() {
		return a.String()
	}
	return net.JoinHostPort("localhost", fmt.Sprint(u.Port))
}

// Join joins a mesh, given an invitation or ADDR#MESHID, and saves the mesh file in the home directory. If the user has
// already joined that mesh, Join succeeds even when ADDR does not respond, and saves the address for later attempts.
func (u User) Join(ctx context.Context, where string) error {
	if v, err := client.ParseInvite(where); err == nil {
		return u.accept(ctx, v)
	}
	addr, id, err := ParseJoin(where)
	if err != nil {
		return err
	}
	old, ok, err := JoinedMesh(u.Home)
	if err != nil {
		return err
	}
	member := ok && old.Ref() == id
	known := KnownAddresses(u.Home, slices.Concat(old.Value.Gateways, old.Value.Keepers))
	if member && slices.ContainsFunc(known, func(v AddressView) bool { return v.Addr == addr }) {
		return nil
	}
	cfg := u.ClientConfig()
	if !member {
		cfg.Members = "" // The stored chain belongs to another mesh, and must survive a join that is refused.
	}
	m, _, err := cfg.Join(ctx, u.Key, addr, id)
	if member && len(known) > 0 && wire.Is(err, wire.Unavailable) {
		return AddressBook(u.Home).Joined(known[0].Node, addr)
	}
	if err != nil {
		return err
	}
	if m.Value.Params.Team && !member {
		if err := u.checkMember(ctx, m, cfg); err != nil {
			return err
		}
	}
	return u.store(ctx, m, addr, member)
}

// store saves a mesh that was fetched from addr. A home that was not a member yet also needs its membership chain.
func (u User) store(ctx context.Context, m SignedMesh, addr string, member bool) error {
	if err := StoreMesh(u.Home, m); err != nil || member || m.Value.MemberChanges() == 0 {
		return err
	}
	_, _, err := u.ClientConfig().Join(ctx, u.Key, addr, m.Ref()) // This call stores the chain.
	return err
}

// Refreshed returns the joined mesh m with the membership changes that its keepers report. If they do not respond, it
// returns m.
func (u User) Refreshed(ctx context.Context, m SignedMesh) SignedMesh {
	cl, err := client.Dial(ctx, u.Key, m, u.ClientConfig())
	if err != nil {
		return m
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, u.timeout())
	defer cancel()
	_ = cl.RefreshMembers(ctx)
	return cl.Mesh()
}

// ParseJoin splits ADDR#MESHID. For an invitation, it returns the first address.
func ParseJoin(s string) (addr string, id record.Ref, err error) {
	if client.IsInvite(s) {
		v, err := client.ParseInvite(s)
		if err != nil {
			return "", id, term.Usage("", "%v", err)
		}
		return v.Addrs[0], v.Mesh, nil
	}
	addr, text, ok := strings.Cut(s, "#")
	if addr, err = address.Parse(addr); err == nil {
		id, err = record.ParseRef(strings.ToLower(strings.TrimSpace(text)))
	}
	if !ok || err != nil { // The text may be a damaged invitation, so the error shows too little to hold its secret.
		return "", id, term.Usage("meshctl mesh join --help",
			"%.40q is not ADDR#MESHID, such as 192.0.2.7:7117#… with a 52-character mesh ID, nor an invitation", s)
	}
	return addr, id, nil
}

// PathText describes a network connection to a node. If the connection uses a fallback transport, the text says why.
func PathText(p wire.Path) string {
	if p.Way == "none" {
		return "none: " + p.Why
	}
	s := fmt.Sprintf("%s to %s", p.Way, p.Addr)
	if p.Proxy != "" {
		s += " through proxy " + p.Proxy
	}
	s += fmt.Sprintf(", round trip %d ms", p.RTT)
	if p.Why != "" {
		s += ", because " + p.Why
	}
	return s
}
