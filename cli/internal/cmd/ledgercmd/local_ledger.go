package ledgercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/client"
	"idlemesh/mesh/keeper"
	"idlemesh/mesh/wire"
)

// heightFlag returns the --at flag, which reads the ledger at an earlier size.
func heightFlag() cli.Flag {
	return &cli.StringFlag{Name: "at", Usage: "Read the ledger as it was when it had `N` entries"}
}

// height parses --at. Zero means the current size.
func height(c *cli.Context) (uint64, error) {
	if !c.IsSet("at") {
		return 0, nil
	}
	n, err := ledgerview.ParseIndex(c.String("at"))
	if err == nil && n == 0 {
		err = fmt.Errorf("must be at least 1")
	}
	if err != nil {
		return 0, term.Usage("", "%s--at: %v", term.Prefix(term.CommandName(c)), err)
	}
	return n, nil
}

// checkHeight returns an error if the ledger has fewer than size entries.
func checkHeight(ctx context.Context, src ledgerview.Source, size uint64) error {
	head, err := src.Head(ctx)
	if err == nil && size > head.Size {
		err = wire.Refuse(wire.NotFound, fmt.Sprintf("--at %d: the ledger has only %d entries", size, head.Size))
	}
	return err
}

// dirFlags returns the flags for reading a local copy of the ledger instead of querying a keeper.
func dirFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name:  "dir",
			Usage: "Read a local mirror or backup of the ledger in `DIR` instead of querying a keeper",
		},
		meshFlag(),
	}
}

func meshFlag() cli.Flag {
	return &cli.StringFlag{
		Name:  "mesh",
		Usage: "Trust the keepers listed in `FILE`, a mesh file (default: the mesh you joined)",
	}
}

// readLog passes a ledger to the callback: the local copy in --dir if that flag is set, and a keeper's ledger
// otherwise.
func (t Commands) readLog(c *cli.Context, use func(ctx context.Context, src ledgerview.Source) error) error {
	if !c.IsSet("dir") {
		return localnode.Connect(c, t.Terminal,
			func(ctx context.Context, cl *client.Client) error {
				if err := checkSameMesh(c, cl.Mesh()); err != nil {
					return err
				}
				return use(ctx, cl)
			})
	}
	err := term.RefuseFlags(c, "follow", "cannot be used with --dir, because the copy is read only once",
		"leave out --dir to follow the mesh")
	if err != nil {
		return err
	}
	f, err := t.openLocalLedger(c)
	if err != nil {
		return err
	}
	defer f.close()
	term.SetTeam(c, func() bool { return f.mesh.Value.Params.Team })
	return use(c.Context, f)
}

// A localLedger serves a ledger directory through an in-process keeper, so that queries behave as they do over the
// network.
type localLedger struct {
	mesh   record.Signed[record.Mesh]
	ledger *ledger.Ledger
	mux    wire.Mux
	conns  sync.WaitGroup
	replay *ledgerview.Replay // holds the ledger if the directory is a node's copy, which has no indexes
}

func (t Commands) openLocalLedger(c *cli.Context) (*localLedger, error) {
	mesh, err := trustedMesh(c)
	if err != nil {
		return nil, err
	}
	dir := c.String("dir")
	f := &localLedger{mesh: mesh}
	if _, errCopy := ledger.CopyHead(dir); errCopy == nil {
		err = t.replayCopy(c, dir, f)
	} else {
		f.ledger, err = openLedgerDir(dir, mesh)
	}
	if err != nil {
		return nil, err
	}
	f.mux.Roles = func(record.NodeID) wire.Role { return wire.Anyone }
	keeper.New(f.ledger, keeper.Config{}).Register(&f.mux)
	return f, nil
}

func openLedgerDir(dir string, mesh record.Signed[record.Mesh]) (*ledger.Ledger, error) {
	if _, err := os.Stat(filepath.Join(dir, "store")); err != nil {
		return nil, term.Usage("meshctl ledger mirror DIR",
			"--dir: %s contains no ledger; use a mirror, a backup, or the ledger directory of a stopped node", dir)
	}
	l, err := ledger.OpenReadOnly(dir, mesh, ledger.Config{Log: slog.New(slog.DiscardHandler)})
	if errors.Is(err, ledger.ErrLocked) {
		return nil, &term.Refusal{Status: 1, Text: err.Error(), Next: "stop the node, or omit --dir to query it"}
	}
	return l, err
}

// replayCopy gives f the entries of a node's copy, which may be of any of a team's forks.
func (t Commands) replayCopy(c *cli.Context, dir string, f *localLedger) (err error) {
	f.mesh.Value = f.mesh.Value.File()
	if f.replay, err = ledgerview.NewReplay(f.mesh); err != nil {
		return err
	}
	f.ledger = f.replay.Ledger
	if err = t.replayFrom(c.Context, term.CommandName(c), dir, f.replay); err != nil {
		f.replay.Close()
	}
	return err
}

func (f *localLedger) close() {
	f.conns.Wait()
	if f.replay != nil {
		f.replay.Close()
	} else {
		f.ledger.Close()
	}
}

// Open implements wire.Opener. Every connection goes to the in-process keeper.
func (f *localLedger) Open(ctx context.Context, to record.NodeID, _ string) (io.ReadWriteCloser, error) {
	here, there := net.Pipe()
	f.conns.Go(func() { f.mux.Serve(context.WithoutCancel(ctx), to, there) })
	return here, nil
}

func (f *localLedger) Mesh() record.Signed[record.Mesh] { return f.ledger.Mesh() }

func (f *localLedger) Head(ctx context.Context) (wire.HeadReply, error) {
	return wire.Call(ctx, f, record.NodeID{}, wire.Head, wire.HeadRequest{})
}

func (f *localLedger) Query(ctx context.Context, q wire.QueryRequest) iter.Seq2[wire.Row, error] {
	return wire.Stream(ctx, f, record.NodeID{}, wire.Query, q)
}

func (f *localLedger) BalanceAt(ctx context.Context, of record.NodeID, size uint64) (wire.BalanceReply, error) {
	return wire.Call(ctx, f, record.NodeID{}, wire.Balance, wire.BalanceRequest{Of: of, At: size})
}

func (f *localLedger) Parties(ctx context.Context, prefix string) ([]record.NodeID, error) {
	rep, err := wire.Call(ctx, f, record.NodeID{}, wire.Parties, wire.PartiesRequest{Prefix: prefix})
	return rep.IDs, err
}

func (f *localLedger) Prove(_ context.Context, index uint64) (tree.Proof, error) {
	p, err := f.ledger.Prove(index)
	if errors.Is(err, ledger.ErrReadOnly) || f.replay != nil {
		return p, term.Usage("meshctl ledger backup DIR",
			"this directory has no tree head signed by the keepers, so its entries cannot be proved; use a mirror or a backup")
	}
	return p, err
}

func (f *localLedger) HeadAt(ctx context.Context, size uint64) (wire.HeadReply, error) {
	h := f.ledger.Signed()
	if size != 0 && size != h.Size {
		return wire.HeadReply{}, wire.Refuse(wire.NotFound, "a local copy has only its latest signed tree head")
	}
	return wire.HeadReply{Size: h.Size, Root: h.Root, Note: h.Note}, nil
}

func (f *localLedger) Consistency(ctx context.Context, older, newer uint64) ([]record.Ref, error) {
	rep, err := wire.Call(ctx, f, record.NodeID{}, wire.Consistency,
		wire.ConsistencyRequest{Older: older, Newer: newer})
	return rep.Path, err
}

func (f *localLedger) Tile(ctx context.Context, q wire.TileRequest) ([]byte, error) {
	rep, err := wire.Call(ctx, f, record.NodeID{}, wire.Tile, q)
	return rep.Data, err
}

// trustedMesh returns the mesh file that supplies the keys for verifying a proof. It uses the file given by --mesh,
// or else the home's mesh file, and the membership chain beside it. Keys are never taken from the proof itself.
func trustedMesh(c *cli.Context) (record.Signed[record.Mesh], error) {
	var none record.Signed[record.Mesh]
	path := c.String("mesh")
	if path == "" {
		dir, err := localnode.Home(c)
		if err != nil {
			return none, err
		}
		path = localnode.CurrentMesh(dir)
	}
	b, err := term.ReadFileLimit(path, localnode.MaxMeshFile)
	if errors.Is(err, fs.ErrNotExist) && !c.IsSet("mesh") {
		return none, term.Usage("meshctl mesh join ADDR#MESHID",
			"%sa mesh file is required to verify the keepers' signatures; join the mesh or pass --mesh FILE",
			term.Prefix(term.CommandName(c)))
	}
	if err != nil {
		return none, term.Usage("", "%smesh file: %v", term.Prefix(term.CommandName(c)), term.PlainError(err))
	}
	m, err := record.Open[record.Mesh](b)
	if err != nil {
		return none, term.Unverified(term.Prefix(term.CommandName(c))+"mesh file "+path, err)
	}
	return localnode.WithMembers(m, path)
}

// checkSameMesh refuses a --mesh file of another mesh than the one whose keepers answer. Their answers are verified
// with the keys of their own mesh, so the file would go unused. Verifying a tree head uses the file itself.
func checkSameMesh(c *cli.Context, connected record.Signed[record.Mesh]) error {
	if !c.IsSet("mesh") || c.Bool("consistency") {
		return nil
	}
	trusted, err := trustedMesh(c)
	if err != nil || trusted.Ref() == connected.Ref() {
		return err
	}
	return term.RefuseFlags(c, "mesh", "names another mesh than the one that this home uses",
		"add --dir with a copy of that mesh's ledger, or join that mesh")
}
