// Package client is the Go SDK of a mesh. It submits and watches jobs, fetches their results and verifies charges.
//
// It does not depend on Pebble or wazero. A Client is safe for concurrent use.
package client

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh"
	"idlemesh/mesh/address"
	"idlemesh/mesh/author"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// Config configures a Client.
type Config struct {
	// Dir is the directory that caches blobs and the hashes of uploaded files. Empty means an in-memory cache.
	Dir string
	// Gateway is the gateway that jobs are submitted to. Zero means the first one in the mesh file.
	Gateway record.NodeID
	// Packets carries QUIC. Nil means a UDP socket on any port.
	Packets net.PacketConn
	// Addrs overrides the mesh file's node addresses, as host:port.
	Addrs map[record.NodeID]string
	// Book supplies addresses in addition to the mesh file's, and stores those that the client learns.
	Book address.Book
	// Proxy selects the proxy for the TCP fallback, which is used when UDP gets no response. It has the signature of
	// http.ProxyFromEnvironment. Nil means no proxy.
	Proxy func(*http.Request) (*url.URL, error)
	// Now returns the current time. Nil means time.Now.
	Now func() time.Time
}

// A Client accesses one mesh with one key.
type Client struct {
	key      identity.Key
	mesh     record.Signed[record.Mesh]
	gateway  record.Member
	endpoint *mesh.Endpoint
	book     address.Book
	blobs    *blob.Store
	author   *author.Author
	keepers  *wire.Keepers
	sealer   *identity.Sealer
	opener   *identity.Opener
	now      func() time.Time
	services serviceTable

	mu   sync.Mutex
	sent map[record.Ref]time.Time // upload time of blobs recently sent to the gateway
}

// Dial returns a client of mesh m that authenticates with key. The caller must close it. The client connects lazily,
// so an unreachable gateway is reported by the first call, not by Dial.
func Dial(ctx context.Context, key identity.Key, m record.Signed[record.Mesh], c Config) (*Client, error) {
	if len(m.Value.Gateways) == 0 || len(m.Value.Keepers) == 0 {
		return nil, wire.Refuse(wire.Invalid, "dial: the mesh file names no gateway or no keeper")
	}
	gw := m.Value.Gateways[0]
	if c.Gateway != (record.NodeID{}) {
		var ok bool
		if gw, ok = m.Value.Gateway(c.Gateway); !ok {
			return nil, wire.Refuse(wire.Invalid,
				fmt.Sprintf("dial: %s is not a gateway of this mesh", c.Gateway.Short()))
		}
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	end, err := connect(key, m.Value, c)
	if err != nil {
		return nil, fmt.Errorf("dial: %w", err)
	}
	blobs, err := blob.Open(c.Dir, end, blob.Config{})
	if err != nil {
		end.Close()
		return nil, fmt.Errorf("dial: %w", err)
	}
	opener, err := identity.NewOpener(key)
	if err != nil {
		end.Close()
		return nil, fmt.Errorf("dial: %w", err)
	}
	return &Client{key: key, mesh: m, gateway: gw, endpoint: end, book: c.Book, blobs: blobs,
		author:  author.New(key, end, m.Value),
		keepers: wire.KeepersOf(m.Value, end, key.ID()), sealer: identity.NewSealer(), opener: opener, now: c.Now,
		sent: map[record.Ref]time.Time{}}, nil
}

func connect(key identity.Key, m record.Mesh, c Config) (*mesh.Endpoint, error) {
	cert, err := key.Certificate()
	if err != nil {
		return nil, err
	}
	if c.Packets == nil {
		if c.Packets, err = net.ListenUDP("udp", nil); err != nil {
			return nil, err
		}
	}
	end, err := mesh.New(c.Packets, cert, mesh.Config{Proxy: c.Proxy})
	if err != nil {
		c.Packets.Close()
		return nil, err
	}
	end.LearnMesh(m, c.Book.All())
	for id, addr := range c.Addrs {
		end.Move(id, mesh.Host(addr))
	}
	return end, nil
}

// Close closes all connections. Submitted jobs keep running.
func (c *Client) Close() error {
	c.services.close()
	err := c.endpoint.Close()
	if e := c.blobs.Close(); err == nil {
		err = e
	}
	return err
}

// ID returns the client's node ID, which also identifies its account.
func (c *Client) ID() record.NodeID { return c.key.ID() }

// Mesh returns the mesh file.
func (c *Client) Mesh() record.Signed[record.Mesh] { return c.mesh }

// Gateway returns the ID of the gateway that this client submits jobs to.
func (c *Client) Gateway() record.NodeID { return c.gateway.Key.ID() }

// Watch yields a job's past and future events until the job ends. If output is true, it also streams the tasks' live
// output.
func (c *Client) Watch(ctx context.Context, job record.Ref, output bool) iter.Seq2[wire.JobEvent, error] {
	return wire.Stream(ctx, c.endpoint, c.Gateway(), wire.Watch, wire.WatchRequest{Job: job, Output: output})
}

// Jobs yields the client's jobs, the newest first.
func (c *Client) Jobs(ctx context.Context, q wire.JobsRequest) iter.Seq2[wire.JobInfo, error] {
	return wire.Stream(ctx, c.endpoint, c.Gateway(), wire.Jobs, q)
}

// Tasks yields a job's tasks by shard.
func (c *Client) Tasks(ctx context.Context, job record.Ref) iter.Seq2[wire.TaskInfo, error] {
	return wire.Stream(ctx, c.endpoint, c.Gateway(), wire.Tasks, wire.JobQuery{Job: job})
}

// Cancel cancels a job and returns once the cancellation is in the ledger. Work done so far is charged. Cancelling a
// job that has ended or is already cancelled has no effect.
func (c *Client) Cancel(ctx context.Context, job record.Ref) error {
	s, err := record.Sign(c.key, record.Cancel{Job: job})
	if err == nil {
		_, err = wire.Call(ctx, c.endpoint, c.Gateway(), wire.Cancel, wire.CancelRequest{Cancel: s})
	}
	return err
}

// Call sends a request to a service job and returns the response.
func (c *Client) Call(ctx context.Context, job record.Ref, data []byte) ([]byte, error) {
	if response, done, err := c.callDirect(ctx, job, data); done {
		return response, err
	}
	r, err := wire.Call(ctx, c.endpoint, c.Gateway(), wire.Request, wire.ServiceRequest{Job: job, Data: data})
	return r.Data, err
}

// Nodes yields the providers that the gateway knows.
func (c *Client) Nodes(ctx context.Context) iter.Seq2[wire.NodeInfo, error] {
	return wire.Stream(ctx, c.endpoint, c.Gateway(), wire.Nodes, wire.NodesRequest{})
}

// Status returns the roles and state of a node listed in the mesh file. A zero id means the gateway.
func (c *Client) Status(ctx context.Context, id record.NodeID) (wire.StatusReply, error) {
	if id == (record.NodeID{}) {
		id = c.Gateway()
	}
	return wire.Call(ctx, c.endpoint, id, wire.Status, wire.StatusRequest{})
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
		Mesh: c.mesh.Ref(), Keeper: id, Remove: remove, At: record.At(c.now()),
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

// Manifest fetches the list of outputs of the task with receipt r.
func (c *Client) Manifest(ctx context.Context, r record.Receipt) (record.Manifest, error) {
	var m record.Manifest
	if r.Outputs == (record.Ref{}) {
		return m, nil
	}
	if err := c.blobs.Fetch(ctx, r.Outputs, -1, nil, c.Gateway()); err != nil {
		return m, blobError("manifest", err)
	}
	sealed, err := c.blobs.Bytes(r.Outputs, maxManifest)
	if err != nil {
		return m, blobError("manifest", err)
	}
	plain, err := c.opener.Open(sealed, wire.SealManifest)
	if err == nil {
		err = record.Decode(plain, &m)
	}
	if err != nil {
		return m, wire.Refuse(wire.Unverified, "manifest: "+err.Error())
	}
	return m, nil
}

// Body fetches and decrypts the body (module, arguments and inputs) of one of this tenant's jobs.
func (c *Client) Body(ctx context.Context, j record.Job) (record.Body, error) {
	var body record.Body
	if err := c.blobs.Fetch(ctx, j.Body, -1, nil, c.Gateway()); err != nil {
		return body, blobError("body", err)
	}
	sealed, err := c.blobs.Bytes(j.Body, maxManifest)
	if err != nil {
		return body, blobError("body", err)
	}
	plain, err := c.opener.Open(sealed, wire.SealBody)
	if err == nil {
		err = record.Decode(plain, &body)
	}
	if err != nil {
		return body, wire.Refuse(wire.Unverified, "body: "+err.Error())
	}
	return body, nil
}

// Read writes a blob's content to w, starting at the given byte offset, and verifies the content against its hash. If
// the progress callback is not nil, it is called with the number of bytes received so far.
func (c *Client) Read(ctx context.Context, b record.Blob, from uint64, w io.Writer, progress func(int64)) error {
	if b.Size == 0 || from >= b.Size {
		return nil
	}
	err := resume(ctx, progress, func(progress func(int64)) error {
		return c.blobs.Fetch(ctx, b.Ref, int64(b.Size), progress, c.Gateway())
	})
	if err != nil {
		return blobError("read blob", err)
	}
	r, err := c.blobs.Get(b.Ref)
	if err != nil {
		return blobError("read blob", err)
	}
	defer r.Close()
	var at io.ReaderAt = r
	if b.Key != nil {
		if len(b.Key) != 32 {
			return wire.Refuse(wire.Unverified, "read blob: invalid key length")
		}
		at = blob.Decrypt(r, [32]byte(b.Key))
	}
	_, err = io.Copy(w, io.NewSectionReader(at, int64(from), int64(b.Size-from)))
	return err
}

const maxManifest = 16 << 20 // maximum size of a sealed manifest in bytes

// blobError converts an error from package blob to a wire.Error with a code that callers can branch on.
func blobError(what string, err error) error {
	switch {
	case errors.Is(err, blob.ErrMissing):
		return &wire.Error{
			Code: wire.NotFound, Text: what + ": " + err.Error(), Next: "outputs are kept for the job's --retention",
		}
	case errors.Is(err, blob.ErrDenied):
		return wire.Refuse(wire.Denied, what+": "+err.Error())
	case errors.Is(err, blob.ErrQuota):
		return &wire.Error{Code: wire.Funds, Text: what + ": " + err.Error() + ": its quota is used up",
			Next: "use smaller inputs, or wait until the --retention of earlier jobs is over"}
	case errors.Is(err, blob.ErrFull):
		return &wire.Error{
			Code: wire.Funds, Text: what + ": " + err.Error(),
			Next: "free up space on that disk and run the command again",
		}
	case errors.Is(err, net.ErrClosed): // broken connections also report net.ErrClosed
		return wire.Refuse(wire.Unavailable, what+": "+err.Error())
	}
	return fmt.Errorf("%s: %w", what, err)
}
