// Package env holds what all parts of a provider share: its key, clock, directory, stores and connections.
//
// An Env is safe for concurrent use. It takes no lock of another part, so its methods may be called under one.
package env

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/provider/internal/owed"
	"idlemesh/mesh/provider/internal/proven"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// GatewayTimeout is how long a gateway has to respond to a small request. It is longer than the dial timeout, so that a
// connection failure is reported with its specific cause and not as a generic timeout.
const GatewayTimeout = 6 * time.Second

// Config configures an Env. The fields are those of provider.Config, and Key, Clock and Log are required.
type Config struct {
	Key      identity.Key
	MeshFile record.Mesh // the mesh as it was founded; see Mesh for its current members
	File     record.Signed[record.Mesh]
	Open     wire.Opener
	Blobs    *blob.Store
	Pool     *sandbox.Pool
	Post     func(context.Context, record.Entry) error
	Dir      string
	Log      *slog.Logger
	// Clock returns the time. CheckClock, if it is not nil, returns an error while that is too wrong to trade.
	Clock      func() time.Time
	CheckClock func() error
}

// An Env is the environment of one provider. Its fields do not change once requests are served.
type Env struct {
	Config
	ID      record.NodeID
	Sealer  *identity.Sealer
	Opener  *identity.Opener
	Keepers *wire.Keepers
	Ledger  *proven.Reader
	Owed    *owed.Table
	// Endpoint reaches other providers. If it is nil, all inputs come from the gateway.
	Endpoint *transport.Endpoint
}

// New returns an environment, with the list of undelivered leases that c.Dir holds.
func New(c Config) (*Env, error) {
	opener, err := identity.NewOpener(c.Key)
	if err != nil {
		return nil, err
	}
	e := &Env{Config: c, ID: c.Key.ID(), Sealer: identity.NewSealer(), Opener: opener}
	e.Keepers = wire.KeepersOf(c.MeshFile, c.Open, e.ID)
	e.Ledger = proven.NewReader(c.File, c.Open, e.Keepers)
	e.Owed, err = owed.Open(e.Path("owed"), c.Blobs, c.Log)
	if err != nil {
		return nil, err
	}
	return e, nil
}

// Path returns the path of a file in Dir, or "" if Dir is not set.
func (e *Env) Path(name string) string {
	if e.Dir == "" {
		return ""
	}
	return filepath.Join(e.Dir, name)
}

// Mesh returns the mesh with the members now in force.
func (e *Env) Mesh() record.Mesh { return wire.Current(e.Open, e.MeshFile) }

// Now returns the time by the provider's clock.
func (e *Env) Now() record.Millis { return record.At(e.Clock()) }

// TimeFault returns an error while the clock is too wrong to trade.
func (e *Env) TimeFault() error {
	if e.CheckClock == nil {
		return nil
	}
	return e.CheckClock()
}

// CanProve reports whether the provider has the keepers' keys, without which no entry can be proven.
func (e *Env) CanProve() bool { return len(e.File.Raw()) > 0 }

// RetireSnapshots has snapshots deleted once no delivery of evidence holds them. It does nothing if this node is also
// one of the job's gateways. Both roles then share one copy of each snapshot, and the gateway decides when it goes.
func (e *Env) RetireSnapshots(gateways []record.NodeID, snapshots []record.Ref) {
	if !slices.Contains(gateways, e.ID) {
		e.Blobs.Retire(snapshots...)
	}
}
