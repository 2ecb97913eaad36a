// Package env holds what all parts of a gateway share: its key, clock, directory and connections, and its view of the
// ledger and of the mesh's members.
//
// An Env is safe for concurrent use. It takes no lock of a service or a job, so its methods may be called under one.
package env

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/work"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// Config configures an Env. The fields are those of gateway.Config, and all but Dir are required.
type Config struct {
	Key    identity.Key
	Mesh   record.Mesh
	Open   wire.Opener
	Author *author.Author
	Dir    string
	RTT    func(record.NodeID) (time.Duration, bool)
	Now    func() time.Time
	Log    *slog.Logger
}

// An Env is the environment of one gateway. Its exported fields do not change after New.
type Env struct {
	ID       record.NodeID
	Key      identity.Key
	MeshFile record.Mesh // the mesh as it was founded; see Mesh, Params and Level for its current state
	Dir      string      // empty if nothing survives a restart
	Open     *wire.Picker
	RTT      func(record.NodeID) (time.Duration, bool)
	Log      *slog.Logger
	Keepers  *wire.Keepers
	Ledger   *follower.Follower
	Peers    *Peers
	Work     *work.Pool

	now    func() time.Time
	sealer *identity.Sealer
	opener *identity.Opener
	ready  chan struct{} // closed once the gateway has caught up with the ledger

	// These fields are derived from the ledger.
	upgradedTo atomic.Uint32                    // feature level of the last Upgrade entry, or zero
	params     atomic.Pointer[account.Schedule] // changes of the mesh's parameters
	listed     sync.Map                         // IDs of the gateways in the membership entries
}

// New returns an environment whose follower passes each ledger entry to apply, after the Env has seen it.
func New(c Config, apply func(follower.Entry)) (*Env, error) {
	opener, err := identity.NewOpener(c.Key)
	if err != nil {
		return nil, err
	}
	e := &Env{
		ID: c.Key.ID(), Key: c.Key, MeshFile: c.Mesh, Dir: c.Dir, Open: wire.PickerOf(c.Open), RTT: c.RTT, Log: c.Log,
		Peers: &Peers{downSince: map[record.NodeID]time.Time{}}, Work: new(work.Pool),
		now: c.Now, sealer: identity.NewSealer(), opener: opener, ready: make(chan struct{}),
	}
	e.params.Store(new(account.Schedule))
	e.Keepers = wire.KeepersOf(c.Mesh, e.Open, e.ID)
	e.Ledger = follower.New(e.ID, e.Keepers, c.Author, func(entry follower.Entry) {
		e.applyToMesh(entry)
		apply(entry)
	})
	return e, nil
}

// Now returns the time by the gateway's clock.
func (e *Env) Now() record.Millis { return record.At(e.now()) }

// Path returns the path of a file in Dir, or "" if Dir is not set.
func (e *Env) Path(name string) string {
	if e.Dir == "" {
		return ""
	}
	return filepath.Join(e.Dir, name)
}

// WriteFile atomically replaces a file, creating its directory if needed.
func WriteFile(path string, b []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.WriteFile(path, b)
}

// Seal encodes v and encrypts it for the given keys.
func (e *Env) Seal(v any, purpose string, to ...record.PublicKey) ([]byte, error) {
	plain, err := record.Encode(v)
	if err != nil {
		return nil, err
	}
	return e.sealer.Seal(plain, purpose, to...)
}

// Unseal decrypts a message that was sealed to this gateway and decodes it into v.
func (e *Env) Unseal(sealed []byte, purpose string, v any) error {
	plain, err := e.opener.Open(sealed, purpose)
	if err != nil {
		return err
	}
	return record.Decode(plain, v)
}

// Balance asks the keepers for a key's balances, and waits at most BalanceTimeout.
func (e *Env) Balance(ctx context.Context, of record.NodeID) (wire.BalanceReply, error) {
	ctx, cancel := context.WithTimeout(ctx, BalanceTimeout)
	defer cancel()
	return wire.Ask(ctx, e.Keepers, wire.Balance, wire.BalanceRequest{Of: of})
}

// IsTeam reports whether the mesh is a team, in which nothing costs anything.
func (e *Env) IsTeam() bool { return e.MeshFile.Params.Team }

// MaySubmit asks the keepers whether a key could submit a job; see wire.MaySubmit. It waits at most BalanceTimeout.
func (e *Env) MaySubmit(ctx context.Context, key record.NodeID) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, BalanceTimeout)
	defer cancel()
	return wire.MaySubmit(ctx, e.Keepers, e.MeshFile.Params, key)
}
