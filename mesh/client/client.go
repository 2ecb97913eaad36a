// Package client is the Go SDK of a mesh. It submits and watches jobs, fetches their results and verifies charges.
//
// It does not depend on Pebble or wazero. A Client is safe for concurrent use.
//
// # Terms
//
//   - A check recomputes a task, on a machine that is called a checker. A lease is drawn if it is selected for one.
//   - A service is a job that answers calls. A durable service resumes from a snapshot if it loses its provider.
//   - An envelope holds a small message of a durable service, or the digest of a large one, which travels separately.
//   - The hub is Hugging Face, or a mirror of it.
//   - A team is a mesh of invited members, in which nothing costs anything. Any other mesh is a market.
package client

import (
	"cmp"
	"context"
	"crypto"
	"fmt"
	"iter"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/transport/address"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// Config configures a Client.
type Config struct {
	// Dir is the directory that caches blobs and the hashes of uploaded files. Empty means an in-memory cache.
	Dir string
	// HashDir, unless it is empty, holds those hashes instead. Unlike Dir, it may be shared by several processes.
	HashDir string
	// NoHub sets Request.NoHub for every request.
	NoHub bool
	// Hub is the URL of the hub from which this user gets models. Empty means that no HubSource is shown to be public.
	Hub string
	// Gateway is the gateway that jobs are submitted to. Zero means the nearest one that is up, as
	// found by Client.Connect. Other requests fail over to any gateway in both cases.
	Gateway record.NodeID
	// Packets carries QUIC. Nil means a UDP socket on any port.
	Packets net.PacketConn
	// Addrs overrides the mesh file's node addresses, as host:port.
	Addrs map[record.NodeID]string
	// Book supplies addresses in addition to the mesh file's, and stores those that the client learns.
	Book address.Book
	// Members is the file that stores the mesh's membership chain. Empty means that changes are not stored.
	Members string
	// Proxy selects the proxy for the TCP fallback, which is used when UDP gets no response. It has the signature of
	// http.ProxyFromEnvironment. Nil means no proxy.
	Proxy func(*http.Request) (*url.URL, error)
	// Now returns the current time. Nil means time.Now.
	Now func() time.Time
}

// A Client accesses one mesh with one key.
type Client struct {
	key      identity.Key
	choice   gatewayChoice
	picker   *wire.Picker
	endpoint *transport.Endpoint
	book     address.Book
	blobs    *blob.Store
	author   *author.Author
	keepers  *wire.Keepers
	sealer   *identity.Sealer
	opener   *identity.Opener
	now      func() time.Time
	services serviceTable
	inboxes  inboxTable
	pause    submitPause
	noHub    bool
	hub      string

	downloads downloadTable

	membersAt     atomic.Int64  // when the client last asked for membership changes, in Unix milliseconds
	brokenWatches atomic.Uint32 // watches that failed since the last one that saw its job end

	mu      sync.Mutex
	sent    map[sentBlob]time.Time // time of recent uploads
	regions map[record.Ref]string  // region of each job that the client has sent or called
}

// Dial returns a client of mesh m that authenticates with key. The caller must close it. The client connects lazily,
// so an unreachable gateway is reported by the first call, not by Dial.
func Dial(ctx context.Context, key identity.Key, m record.Signed[record.Mesh], c Config) (*Client, error) {
	if len(m.Value.Gateways) == 0 || len(m.Value.Keepers) == 0 {
		return nil, wire.Refuse(wire.Invalid, "dial: the mesh file names no gateway or no keeper")
	}
	if err := m.Value.CheckLevel(); err != nil {
		return nil, fmt.Errorf("dial: %w", err)
	}
	var end *transport.Endpoint
	view, err := wire.NewView(m, c.Members, func(m record.Mesh) { c.learnAddresses(end, m) })
	if err != nil {
		return nil, fmt.Errorf("dial: %w", err)
	}
	m = view.Mesh()
	gateway := cmp.Or(c.Gateway, m.Value.Gateways[0].Key.ID())
	if _, ok := m.Value.Gateway(gateway); !ok {
		return nil, wire.Refuse(wire.Invalid, fmt.Sprintf("dial: %s is not a gateway of this mesh", gateway.Short()))
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if end, err = connect(key, m.Value, c); err != nil {
		return nil, fmt.Errorf("dial: %w", err)
	}
	blobs, err := blob.Open(c.Dir, end, blob.Config{Elastic: true, HashDir: c.HashDir})
	if err != nil {
		end.Close()
		return nil, fmt.Errorf("dial: %w", err)
	}
	opener, err := identity.NewOpener(key)
	if err != nil {
		end.Close()
		return nil, fmt.Errorf("dial: %w", err)
	}
	view.WitnessAs(key, key.ID())
	picker := wire.PickerOf(end)
	picker.View = view
	cl := &Client{key: key, endpoint: end, picker: picker, book: c.Book, blobs: blobs,
		choice:  gatewayChoice{pinned: gateway == c.Gateway, current: gateway, level: m.Value.FeatureLevel()},
		author:  author.New(key, picker, m.Value),
		keepers: wire.KeepersOf(m.Value, picker, key.ID()), sealer: identity.NewSealer(), opener: opener, now: c.Now,
		sent: map[sentBlob]time.Time{}, noHub: c.NoHub, hub: c.Hub}
	cl.membersAt.Store(time.Now().UnixMilli())
	return cl, nil
}

func connect(key identity.Key, m record.Mesh, c Config) (*transport.Endpoint, error) {
	cert, err := key.Certificate()
	if err != nil {
		return nil, err
	}
	if c.Packets == nil {
		if c.Packets, err = net.ListenUDP("udp", nil); err != nil {
			return nil, err
		}
	}
	end, err := transport.New(c.Packets, cert, transport.Config{Proxy: c.Proxy})
	if err != nil {
		c.Packets.Close()
		return nil, err
	}
	c.learnAddresses(end, m)
	return end, nil
}

func (c Config) learnAddresses(end *transport.Endpoint, m record.Mesh) {
	end.LearnMesh(m, c.Book.All())
	for id, addr := range c.Addrs {
		end.Move(id, transport.Host(addr))
	}
}

// Close closes all connections. Submitted jobs keep running. It first ends the calls to durable services as EndCalls
// does.
func (c *Client) Close() error {
	err := c.services.close()
	c.reportAllDeliveries()
	c.reportLastDownloads()
	return cmp.Or(err, c.endpoint.Close(), c.blobs.Close())
}

// ID returns the client's node ID, which also identifies its account.
func (c *Client) ID() record.NodeID { return c.key.ID() }

// Mesh returns the mesh file with the membership changes that the client has verified.
func (c *Client) Mesh() record.Signed[record.Mesh] { return c.picker.View.Mesh() }

// Nodes yields the providers that the gateway knows.
func (c *Client) Nodes(ctx context.Context) iter.Seq2[wire.NodeInfo, error] {
	return wire.StreamAny(ctx, c.picker, c.gateways(), wire.NodeDevices, wire.NodesRequest{})
}

// Status returns the roles and state of a node listed in the mesh file. A zero id means the gateway.
func (c *Client) Status(ctx context.Context, id record.NodeID) (wire.StatusReply, error) {
	if id == (record.NodeID{}) {
		id = c.Gateway()
	}
	return wire.Call(ctx, c.endpoint, id, wire.Status, wire.StatusRequest{})
}

// Health returns a node's clock, problems and load.
func (c *Client) Health(ctx context.Context, id record.NodeID) (wire.HealthReply, error) {
	return wire.Call(ctx, c.endpoint, id, wire.Health, wire.StatusRequest{})
}

// Wish tells a provider to sell, drain or pause, and returns its resulting offer. The caller must be the provider's
// operator. A pause returns once no task is running.
func (c *Client) Wish(ctx context.Context, id record.NodeID, w uint8) (wire.Offer, error) {
	return wire.Call(ctx, c.endpoint, id, wire.Wish, wire.WishRequest{Wish: w})
}

// Head returns the ledger's latest tree head.
func (c *Client) Head(ctx context.Context) (wire.HeadReply, error) {
	return c.HeadAt(ctx, 0)
}

// Deposit credits an account, at most once per external reference. Only the mint's key may deposit.
func (c *Client) Deposit(
	ctx context.Context, to record.NodeID, amount record.Amount, external string,
) (author.Position, error) {
	d := record.Deposit{To: to, Amount: amount, External: external}
	b, err := record.Encode(d)
	if err != nil {
		return author.Position{}, fmt.Errorf("deposit: %w", err)
	}
	return c.author.Append(ctx, record.Entry{Kind: record.TypeDeposit, Idem: blob.Sum(b), Deposit: &d})
}

// Keepers yields the status of every keeper in the mesh file, as reported by one of them.
func (c *Client) Keepers(ctx context.Context) iter.Seq2[wire.KeeperInfo, error] {
	return wire.AskStream(ctx, c.keepers, wire.Quorum, wire.QuorumRequest{})
}

// SeatKeeper adds a keeper to the quorum or removes one. The keeper must be listed in the mesh file. The request is
// signed with the given key, which must belong to a keeper.
func (c *Client) SeatKeeper(ctx context.Context, by crypto.Signer, id record.NodeID, remove bool) error {
	s, err := record.Sign(by, wire.MembershipChange{
		Mesh: c.Mesh().Ref(), Keeper: id, Remove: remove, At: record.At(c.now()),
	})
	if err != nil {
		return err
	}
	_, err = wire.Ask(ctx, c.keepers, wire.Seat, wire.SeatRequest{Seating: s})
	return err
}

// Balance returns an account's current balance.
func (c *Client) Balance(ctx context.Context, of record.NodeID) (wire.BalanceReply, error) {
	return c.BalanceAt(ctx, of, 0)
}

// BalanceAt returns an account's balance at an earlier ledger size, counted in entries. A size of zero means the
// current balance.
func (c *Client) BalanceAt(ctx context.Context, of record.NodeID, size uint64) (wire.BalanceReply, error) {
	return wire.Ask(ctx, c.keepers, wire.Balance, wire.BalanceRequest{Of: of, At: size})
}
