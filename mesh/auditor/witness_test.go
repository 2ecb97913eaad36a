package auditor

import (
	"context"
	"crypto/ed25519"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/keeper"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

func newKey(b byte) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(append([]byte{b}, make([]byte, 31)...))
}

func member(k ed25519.PrivateKey) record.Member {
	return record.Member{Key: record.PublicKey(k.Public().(ed25519.PublicKey))}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A testMesh has one witness and two keepers, each of which can sign a tree head alone.
type testMesh struct {
	t                              *testing.T
	suspect, honest, witness, mint ed25519.PrivateKey
	mesh                           record.Signed[record.Mesh]
	muxes                          map[record.NodeID]*wire.Mux
	busy                           sync.WaitGroup
}

func newTestMesh(t *testing.T) *testMesh {
	c := &testMesh{
		t: t, suspect: newKey(1), honest: newKey(2), witness: newKey(3), mint: newKey(4),
		muxes: map[record.NodeID]*wire.Mux{},
	}
	t.Cleanup(c.busy.Wait)
	c.mesh = must(record.Sign(c.honest,
		record.Mesh{Name: "test", Quorum: 1, Mint: member(c.mint).Key, Params: record.DefaultParams(),
			Keepers:   []record.Member{member(c.honest), member(c.suspect)},
			Witnesses: []record.Member{member(c.witness)}}))
	return c
}

// Open implements wire.Opener.
func (c *testMesh) Open(ctx context.Context, to record.NodeID, _ string) (io.ReadWriteCloser, error) {
	here, there := net.Pipe()
	c.busy.Go(func() { c.muxes[to].Serve(context.WithoutCancel(ctx), member(c.witness).Key.ID(), there) })
	return here, nil
}

// startKeeper starts a keeper whose log contains the given entries.
func (c *testMesh) startKeeper(by ed25519.PrivateKey, log ...record.Raw) *ledger.Ledger {
	c.t.Helper()
	at := time.UnixMilli(1_800_000_000_000) // a fixed clock makes equal entries produce equal logs
	l := must(ledger.Open("ledger", c.mesh, by, ledger.Config{
		FS: vfs.NewMem(), Log: slog.New(slog.DiscardHandler), Now: func() time.Time { return at },
	}))
	c.t.Cleanup(func() { l.Close() })
	for _, o := range must(l.Apply(log)) {
		if o.Err != nil {
			c.t.Fatal(o.Err)
		}
	}
	m := &wire.Mux{Roles: func(id record.NodeID) wire.Role { return wire.RolesIn(c.mesh.Value, id) }}
	id := member(by).Key.ID()
	keeper.New(l, keeper.Config{ID: id, Open: c, Key: by, Mesh: c.mesh}).Register(m)
	c.muxes[id] = m
	return l
}

// entry signs e as the author's entry with sequence number seq.
func (c *testMesh) entry(by ed25519.PrivateKey, seq uint64, e record.Entry) record.Raw {
	e.V, e.Seq, e.Idem = 1, seq, record.Ref{byte(seq), byte(e.Kind), by[0]}
	return must(record.Sign(by, e)).Raw()
}

func (c *testMesh) deposit(seq uint64, name string) record.Raw {
	return c.entry(c.mint, seq, record.Entry{
		Kind: record.TypeDeposit, Deposit: &record.Deposit{To: member(c.witness).Key.ID(), Amount: 9, External: name},
	})
}

func (c *testMesh) open(file string) *Witness {
	return must(OpenWitness(WitnessConfig{
		Key: c.witness, Mesh: c.mesh, Open: c, Author: author.New(c.witness, c, c.mesh.Value), File: file,
		Log: slog.New(slog.DiscardHandler),
	}))
}

// A keeper changes a log that the witness has already cosigned. The witness must cosign an honest extension, refuse a
// rollback, and report a fork to the honest keeper's log.
func TestWitnessDetectsByzantineKeeper(t *testing.T) {
	c := newTestMesh(t)
	a, b, d, e := c.deposit(0, "a"), c.deposit(1, "b"), c.deposit(2, "d"), c.deposit(3, "e")
	x := c.entry(c.witness, 0, record.Entry{
		Kind: record.TypeTransfer, Transfer: &record.Transfer{To: member(c.honest).Key.ID(), Amount: 1},
	})
	known := []record.Raw{a, b, x, d}
	for name, tc := range map[string]struct {
		then []record.Raw
		want Verdict
	}{
		"stays":             {known, Cosigned},
		"extends the log":   {append(slices.Clone(known), e), Cosigned},
		"rolls back":        {[]record.Raw{a, b}, Behind},
		"forks":             {[]record.Raw{a, b, x, c.deposit(2, "other")}, Forked},
		"forks and extends": {[]record.Raw{a, b, x, c.deposit(2, "other"), e}, Forked},
		"omits":             {[]record.Raw{a, b, d, e}, Forked},
		"re-orders":         {[]record.Raw{a, b, d, x}, Forked},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestMesh(t)
			file := filepath.Join(t.TempDir(), "head")
			c.startKeeper(c.suspect, known...)
			honest := c.startKeeper(c.honest, known...)
			suspect := member(c.suspect).Key
			if v, err := c.open(file).Check(t.Context(), suspect.ID()); v != Cosigned || err != nil {
				t.Fatalf("first check: %v, %v; want cosigned", v, err)
			}
			c.startKeeper(c.suspect, tc.then...)
			if tc.want == Cosigned {
				honest = c.startKeeper(c.honest, tc.then...)
			}
			v, err := c.open(file).Check(t.Context(), suspect.ID()) // the reopened witness resumes from its file
			if v != tc.want || err != nil {
				t.Errorf("%v, %v; want %v", v, err, tc.want)
			}
			c.checkOutcome(honest, v, uint64(len(tc.then)))
		})
	}
}

// checkOutcome checks the evidence and cosignatures that the honest keeper holds after verdict v.
func (c *testMesh) checkOutcome(l *ledger.Ledger, v Verdict, size uint64) {
	c.t.Helper()
	var convicted []record.PublicKey
	for row, err := range l.Query(c.t.Context(), ledger.Query{Kind: record.TypeEvidence}) {
		if err != nil {
			c.t.Fatal(err)
		}
		convicted = append(convicted, must(record.Open[record.Entry](row.Entry)).Value.Evidence.Keeper)
	}
	want := []record.PublicKey{member(c.suspect).Key}
	if v != Forked {
		want = nil
	}
	if !slices.Equal(convicted, want) {
		c.t.Errorf("convicted %v, want %v", convicted, want)
	}
	if v != Cosigned {
		return
	}
	rep := must(wire.Call(c.t.Context(), c, member(c.honest).Key.ID(), wire.Prove, wire.ProveRequest{Index: size - 1}))
	var p tree.Proof
	if err := p.UnmarshalText([]byte(rep.Proof)); err != nil {
		c.t.Fatal(err)
	}
	x, err := tree.Check(p, c.mesh)
	if err != nil || len(tree.Witnesses(x.Head, c.mesh.Value)) != 1 {
		c.t.Errorf("the proof's head has %d witnesses, %v", len(tree.Witnesses(x.Head, c.mesh.Value)), err)
	}
}
