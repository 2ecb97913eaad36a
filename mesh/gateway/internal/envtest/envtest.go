// Package envtest gives the tests of a gateway's services a fake keeper and fake peers.
//
// All parties talk over in-memory pipes, so a Mesh works inside testing/synctest. It is safe for concurrent use.
package envtest

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// Config configures a Mesh. The zero value is usable.
type Config struct {
	// Dir is the gateway's directory. Empty means that nothing survives a restart.
	Dir string
	// Change edits the mesh file, which has the latest level and the default parameters.
	Change func(*record.Mesh)
	// Apply receives the entries that the gateway writes.
	Apply func(follower.Entry)
}

// A Mesh has one gateway that is ready, and a keeper that accepts every entry.
type Mesh struct {
	Env    *env.Env
	Keeper Peer

	t       *testing.T
	serving sync.WaitGroup

	mu       sync.Mutex
	peers    map[record.NodeID]*wire.Mux
	balances map[record.NodeID]wire.BalanceReply
	log      []record.Signed[record.Entry]
}

// A Peer is a node that the gateway can call. It answers the RPCs that a test registers on its Mux.
type Peer struct {
	identity.Key
	Mux *wire.Mux
}

// New returns a mesh that lasts until the test ends.
func New(t *testing.T, c Config) *Mesh {
	t.Helper()
	m := &Mesh{t: t, peers: map[record.NodeID]*wire.Mux{}, balances: map[record.NodeID]wire.BalanceReply{}}
	m.Keeper = m.AddPeer()
	wire.Handle(m.Keeper.Mux, wire.Balance, m.balance)
	wire.Handle(m.Keeper.Mux, wire.Append, m.append)
	wire.HandleStream(m.Keeper.Mux, wire.Query, m.query)

	key := NewKey(t)
	file := record.Mesh{
		Keepers: []record.Member{{Key: m.Keeper.PublicKey()}}, Gateways: []record.Member{{Key: key.PublicKey()}},
		Quorum: 1, Params: record.DefaultParams(), Level: record.LatestLevel,
	}
	if c.Change != nil {
		c.Change(&file)
	}
	if c.Apply == nil {
		c.Apply = func(follower.Entry) {}
	}
	var err error
	m.Env, err = env.New(env.Config{
		Key: key, Mesh: file, Open: m, Author: author.New(key, m, file), Dir: c.Dir, Now: time.Now,
		RTT: func(id record.NodeID) (time.Duration, bool) { return time.Millisecond, m.muxOf(id) != nil },
		Log: slog.New(slog.DiscardHandler),
	}, c.Apply)
	Must(t, err)
	m.Env.SetReady()
	m.Env.Work.Open(t.Context())
	t.Cleanup(m.serving.Wait)
	t.Cleanup(m.Env.Work.Close)
	return m
}

// AddPeer returns a new node that is connected to the gateway.
func (m *Mesh) AddPeer() Peer {
	roles := func(id record.NodeID) wire.Role { return wire.RolesIn(m.Env.MeshFile, id) }
	p := Peer{Key: NewKey(m.t), Mux: &wire.Mux{Roles: roles}}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.peers[p.ID()] = p.Mux
	return p
}

// Disconnect makes all further calls to a peer fail.
func (m *Mesh) Disconnect(id record.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.peers, id)
}

func (m *Mesh) muxOf(id record.NodeID) *wire.Mux {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.peers[id]
}

// Open implements wire.Opener for the gateway.
func (m *Mesh) Open(_ context.Context, to record.NodeID, _ string) (io.ReadWriteCloser, error) {
	mux := m.muxOf(to)
	if mux == nil {
		return nil, errors.New("the peer is not connected")
	}
	here, there := net.Pipe()
	m.serving.Go(func() { mux.Serve(m.t.Context(), m.Env.ID, there) })
	return here, nil
}

// Fund makes the keeper report that a key belongs to an account with that many free credits.
func (m *Mesh) Fund(key, account record.NodeID, free record.Amount) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.balances[key] = wire.BalanceReply{Account: account, Free: free}
}

func (m *Mesh) balance(_ context.Context, _ wire.Caller, q wire.BalanceRequest) (wire.BalanceReply, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if b, ok := m.balances[q.Of]; ok {
		return b, nil
	}
	return wire.BalanceReply{Account: q.Of}, nil
}

// Log returns the entries that the gateway has written.
func (m *Mesh) Log() []record.Signed[record.Entry] {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.log)
}

// append keeps only the first entry with each idempotency key, as the ledger does.
func (m *Mesh) append(_ context.Context, _ wire.Caller, q wire.AppendRequest) (rep wire.Appended, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, raw := range q.Entries {
		e, err := record.Open[record.Entry](raw)
		if err != nil {
			return rep, err
		}
		index := slices.IndexFunc(m.log, func(x record.Signed[record.Entry]) bool { return x.Value.Idem == e.Value.Idem })
		known := index >= 0
		if !known {
			index = len(m.log)
			m.log = append(m.log, e)
		}
		rep.Results = append(rep.Results, wire.AppendResult{Index: uint64(index), Time: m.Env.Now(), Known: known})
	}
	return rep, nil
}

// query selects entries only by their kind.
func (m *Mesh) query(_ context.Context, _ wire.Caller, q wire.QueryRequest, send func(wire.Row) error) error {
	for i, e := range m.Log() {
		if e.Value.Kind != q.Kind {
			continue
		}
		if err := send(wire.Row{Index: uint64(i), Entry: e.Raw()}); err != nil {
			return err
		}
	}
	return nil
}

// Answer makes a peer answer an RPC with the result of a function.
func Answer[Q, R any](p Peer, rpc wire.RPC[Q, R], f func(Q) (R, error)) {
	wire.Handle(p.Mux, rpc, func(_ context.Context, _ wire.Caller, q Q) (R, error) { return f(q) })
}

// Collect returns the replies of a streaming handler, which must succeed.
func Collect[Q, R any](
	t *testing.T, handler func(context.Context, wire.Caller, Q, func(R) error) error, caller record.NodeID, q Q,
) (replies []R) {
	t.Helper()
	Must(t, handler(t.Context(), wire.Caller{ID: caller}, q, func(r R) error {
		replies = append(replies, r)
		return nil
	}))
	return replies
}

// NewKey returns a random key.
func NewKey(t *testing.T) identity.Key {
	t.Helper()
	key, err := identity.New()
	Must(t, err)
	return key
}

// Sign returns a signed record.
func Sign[T record.Record](t *testing.T, key identity.Key, v T) record.Signed[T] {
	t.Helper()
	signed, err := record.Sign(key, v)
	Must(t, err)
	return signed
}

// Must ends the test if there is an error.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// WantRefusal fails the test unless the described request was refused with the code.
func WantRefusal(t *testing.T, request string, err error, code wire.Code) {
	t.Helper()
	if !wire.Is(err, code) {
		t.Errorf("%s: got %v, want a refusal with the code %v", request, err, code)
	}
}
