package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/transport/address"
	"idlemesh/mesh/wire"
)

// Join fetches a mesh file from the node at addr (host:port). The node need not be trusted, because Join checks that
// the file's hash equals the given mesh ID, and verifies the membership changes that it applies to the result.
func Join(ctx context.Context, key identity.Key, addr string, id record.Ref) (record.Signed[record.Mesh], error) {
	m, _, err := Config{}.Join(ctx, key, addr, id)
	return m, err
}

// Join is like the package-level Join but uses c's network settings. It also returns the network path it used, and
// records the addresses of the mesh's nodes in c.Book.
func (c Config) Join(
	ctx context.Context, key identity.Key, addr string, id record.Ref,
) (m record.Signed[record.Mesh], p wire.Path, err error) {
	end, err := connect(key, record.Mesh{}, c)
	if err != nil {
		return m, p, fmt.Errorf("join: %w", err)
	}
	defer end.Close()
	who, err := end.DialUnverified(ctx, transport.Host(addr), transport.Control)
	if ctx.Err() != nil {
		return m, p, context.Cause(ctx)
	}
	if err != nil {
		return m, p, &wire.Error{Code: wire.Unavailable, Text: fmt.Sprintf("join: %v", err),
			Next: "check the address, that a node of the mesh is running there, " +
				"and that its firewall allows the port for UDP and TCP; behind a proxy, set HTTPS_PROXY"}
	}
	rep, err := wire.Call(ctx, end, who, wire.MeshFile2, wire.MeshRequest{})
	if err = cmp.Or(err, rep.File.Value.CheckLevel()); err != nil {
		return m, p, fmt.Errorf("join: %w", err)
	}
	if got := rep.File.Ref(); got != id {
		return m, p, &wire.Error{Code: wire.Unverified,
			Text: fmt.Sprintf("join: the node at %s belongs to another mesh: %s", addr, got),
			Next: "ask the mesh's operator for its ADDR#MESHID"}
	}
	view, err := wire.NewView(rep.File, c.Members, func(record.Mesh) {})
	if err == nil {
		view.WitnessAs(key, key.ID())
		err = view.Fetch(ctx, end, who)
	}
	if err == nil {
		err = errors.Join(c.Book.Joined(who, addr), askAddresses(ctx, end, who, view.Mesh().Value, c.Book))
	}
	if err != nil {
		return m, p, fmt.Errorf("join: %w", err)
	}
	return view.Mesh(), wire.Path(end.Path(who)), nil
}

// connectGateway connects to the best of the known gateways.
func (c *Client) connectGateway(ctx context.Context) error {
	if len(c.allGateways()) > 1 && !c.choice.pinned {
		if err := c.chooseGateway(ctx); err != nil {
			return err
		}
		return c.picker.Try(ctx, c.gateways(), c.askMesh)
	}
	err := c.askMesh(ctx, c.Gateway())
	if p := c.Path(); wire.Is(err, wire.Unavailable) && p.Way == "none" {
		return wire.Refuse(wire.Unavailable, p.Why)
	}
	return err
}

func askAddresses(
	ctx context.Context, end *transport.Endpoint, who record.NodeID, m record.Mesh, book address.Book,
) error {
	rep, err := wire.Call(ctx, end, who, wire.Addresses, wire.AddressesRequest{})
	if err == nil {
		_ = book.Merge(m, who, rep.Of) // if the address book is read-only, keep using the known addresses
	}
	return err
}

// Path reports how the gateway is currently reached, or why it is unreachable.
func (c *Client) Path() wire.Path { return wire.Path(c.endpoint.Path(c.Gateway())) }

// Paths asks a node how it reaches the gateways. The caller must be the node's operator.
func (c *Client) Paths(ctx context.Context, id record.NodeID) ([]wire.Path, error) {
	rep, err := wire.Call(ctx, c.endpoint, id, wire.Paths, wire.PathsRequest{})
	return rep.Paths, err
}
