package node

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"idlemesh/ledger/record"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/transport/address"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// Network holds optional network settings. The zero value is usable.
type Network struct {
	// Book is an address book with additional addresses of gateways and keepers. The node shares the book's addresses
	// with its peers, and adds the addresses that the peers share in return.
	Book address.Book
	// Own, if not nil, returns the addresses at which a team would reach this node if it became a keeper.
	Own func() []string
	// TCP lists additional addresses to listen on, such as ":443".
	TCP []string
	// Proxy selects the proxy for TCP connections, like http.ProxyFromEnvironment.
	Proxy func(*http.Request) (*url.URL, error)
	// Metrics receives the connection, stream and node status metrics. Nil disables them.
	Metrics prometheus.Registerer
	// Refused, if not nil, is called for each request that fails authorization.
	Refused func(peer record.NodeID, why error)
	// Intercept, if not nil, wraps the handler of each protocol. Tests inject faults with it.
	Intercept func(protocol string, next transport.Handler) transport.Handler
}

// addressesEvery is how often a node refreshes the addresses of gateways and keepers.
const addressesEvery = 10 * time.Minute

func (n *Node) connect() (err error) {
	if n.view, err = wire.NewView(n.mesh, n.cfg.Members, n.onMembers); err != nil {
		return err
	}
	if n.endpoint, err = n.listen(); err != nil {
		return err
	}
	n.closers = append(n.closers, n.endpoint.Close)
	n.picker = wire.PickerOf(n.endpoint)
	n.picker.View = n.view
	n.learnAddresses(n.current())
	n.runs = append(n.runs, n.pollMembers, n.watchRelease)
	n.mux.Roles = func(id record.NodeID) wire.Role {
		m := n.current()
		if id == n.ID() || id == n.cfg.Operator {
			return wire.RolesIn(m, id) | wire.Operator
		}
		return wire.RolesIn(m, id)
	}
	n.mux.Asked, n.mux.Self, n.mux.Refused = n.touch, n.ID(), n.cfg.Network.Refused
	if n.mesh.Value.Params.Team || n.cfg.Closed {
		gate := &memberGate{n: n, keepers: wire.KeepersOf(n.mesh.Value, n.picker, n.ID())}
		n.mux.CheckMember = gate.check
	}
	n.author = author.New(n.key, n.picker, n.mesh.Value)
	wire.Handle(&n.mux, wire.Paths, n.paths)
	wire.Handle(&n.mux, wire.Addresses,
		func(context.Context, wire.Caller, wire.AddressesRequest) (wire.AddressesReply, error) {
			return wire.AddressesReply{Of: n.cfg.Network.Book.Told()}, nil
		})
	if n.cfg.Network.Book != "" {
		n.runs = append(n.runs, n.followAddresses)
	}
	return nil
}

func (n *Node) listen() (end *transport.Endpoint, err error) {
	cert, err := n.key.Certificate()
	if err != nil {
		return nil, err
	}
	pc := n.cfg.Packets
	if pc == nil {
		if pc, err = net.ListenPacket("udp", cmp.Or(n.cfg.Listen, "127.0.0.1:0")); err != nil {
			return nil, err
		}
	}
	tcp, err := n.listenTCP(pc.LocalAddr())
	if err == nil {
		end, err = transport.New(pc, cert, transport.Config{
			Protocols: n.protocols(), TCP: tcp, Proxy: n.cfg.Network.Proxy,
			Metrics: n.cfg.Network.Metrics, Log: n.cfg.Log,
		})
	}
	if err != nil {
		pc.Close()
		for _, l := range tcp {
			l.Close()
		}
	}
	return end, err
}

// listenTCP listens on the configured TCP addresses. If the mesh file lists an address for this node, it also listens
// for TCP on the same port number as for UDP, so that peers on networks that block UDP can connect.
func (n *Node) listenTCP(udp net.Addr) (list []net.Listener, err error) {
	for _, addr := range n.cfg.Network.TCP {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			return list, err
		}
		list = append(list, l)
	}
	dialled := func(x record.Member) bool { return x.Key.ID() == n.ID() && x.Addr != "" }
	if n.cfg.Packets != nil || !slices.ContainsFunc(n.members(), dialled) {
		return list, nil
	}
	l, err := net.Listen("tcp", udp.String())
	if err != nil {
		n.cfg.Log.Warn("cannot listen on TCP; peers whose networks block UDP will not reach this port", "err", err)
		return list, nil
	}
	return append(list, l), nil
}

func (n *Node) members() []record.Member {
	m := n.current()
	return slices.Concat(m.Gateways, m.Keepers)
}

// uplinks returns the gateways that a node with no role but the provider's stays connected to. It returns nil if the
// node connects to every gateway.
func (n *Node) uplinks() []record.NodeID {
	if n.provider == nil || n.hasOtherRoles() {
		return nil
	}
	return n.provider.Uplinks()
}

// gateways returns the gateways that the node should be connected to.
func (n *Node) gateways() []record.NodeID {
	if ids := n.uplinks(); ids != nil {
		return ids
	}
	return wire.IDs(n.current().Gateways)
}

// learnAddresses tells the network endpoint where the gateways and keepers of m can be reached.
func (n *Node) learnAddresses(m record.Mesh) {
	n.endpoint.LearnMesh(m, n.cfg.Network.Book.All())
	for id, addr := range n.cfg.Addrs {
		if addr != "" && id != n.ID() {
			n.endpoint.Move(id, transport.Host(addr))
		}
	}
}

// followAddresses periodically asks peers for new addresses and stores them in the address book, until ctx is
// cancelled. CLI commands can also write to the book, so any change to the book is passed on to the network endpoint.
func (n *Node) followAddresses(ctx context.Context) error {
	var asked time.Time
	for known := n.cfg.Network.Book.All(); ; {
		if time.Since(asked) > addressesEvery {
			asked = time.Now()
			n.askAddresses(ctx)
		}
		if now := n.cfg.Network.Book.All(); !reflect.DeepEqual(now, known) {
			known = now
			n.learnAddresses(n.current())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(5 * time.Second):
		}
	}
}

func (n *Node) askAddresses(ctx context.Context) {
	asked := map[record.NodeID]bool{n.ID(): true}
	sources := n.uplinks()
	if sources == nil {
		sources = wire.IDs(n.members())
	}
	for _, id := range sources {
		if asked[id] {
			continue
		}
		asked[id] = true
		rep, err := wire.Call(ctx, n.endpoint, id, wire.Addresses, wire.AddressesRequest{})
		if err != nil {
			continue // The peer is down.
		}
		if err := n.cfg.Network.Book.Merge(n.current(), id, rep.Of); err != nil {
			n.cfg.Log.Warn("cannot store new addresses", "err", err)
		}
	}
}

func (n *Node) paths(context.Context, wire.Caller, wire.PathsRequest) (rep wire.PathsReply, _ error) {
	for _, id := range n.gateways() {
		if id != n.ID() {
			rep.Paths = append(rep.Paths, wire.Path(n.endpoint.Path(id)))
		}
	}
	return rep, nil
}
