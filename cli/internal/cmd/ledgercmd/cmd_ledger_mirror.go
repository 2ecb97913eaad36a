package ledgercmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

func (t Commands) mirrorCommand() *cli.Command {
	return &cli.Command{
		Name: "mirror", Usage: "Download and verify the whole ledger; an existing copy is updated", ArgsUsage: "DIR",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "follow", Usage: "Keep copying new entries until Ctrl-C"},
			&cli.DurationFlag{Name: "every", Usage: "`TIME` between checks for new entries", Value: 2 * time.Second},
		},
		Description: "meshctl ledger mirror copy\n" +
			"meshctl ledger mirror copy --follow\n" +
			"meshctl ledger query --dir copy --limit 5\n" +
			"meshctl ledger verify --dir copy",
		Action: term.WithOperands(1, 1, t.ledgerMirror),
	}
}

type mirrorView struct {
	Dir     string   `json:"dir"`
	Fetched uint64   `json:"fetched"`
	Head    headView `json:"head"`
}

func (t Commands) ledgerMirror(c *cli.Context, args []string) error {
	if c.Duration("every") < 100*time.Millisecond {
		return term.Usage("", "ledger mirror: --every: must be at least 100ms")
	}
	if err := term.RequireFlag(c, "every", "follow"); err != nil {
		return err
	}
	return t.anonymously(c, func(ctx context.Context, src ledgerview.Source) error {
		r, err := openMirror(args[0], src.Mesh())
		if err != nil {
			return err
		}
		defer r.Ledger.Close()
		for {
			v := mirrorView{Dir: args[0]}
			if v.Fetched, v.Head, err = t.catchUp(ctx, src, r); err != nil {
				return err
			}
			if !c.Bool("follow") {
				t.Hint("use", "meshctl ledger query --dir "+term.ShellWord(args[0]))
				return t.showMirror(c, v)
			}
			if v.Fetched > 0 {
				fmt.Fprintf(t.Err, "%d entries\n", v.Head.Size)
			}
			pause := c.Duration("every")
			handover.Report(ctx, "follow", pause)
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(pause):
			}
		}
	})
}

func (t Commands) showMirror(c *cli.Context, v mirrorView) error {
	return term.Show(t.Terminal, c, v, []term.Column[mirrorView]{
		{Head: "dir", Cell: func(v mirrorView) string { return v.Dir }},
		{Head: "fetched", Cell: func(v mirrorView) string {
			return fmt.Sprintf("%d entries; all signatures, sequence numbers, rules and hashes verified", v.Fetched)
		}},
		{Head: "tree head", Cell: func(v mirrorView) string { return fmt.Sprintf("%d %s", v.Head.Size, v.Head.Root) }},
	})
}

// The anonymously method passes the callback a client with a throwaway key, because reading the public ledger should
// not identify the reader. A team and single-node mode answer only members, so there the client has the user's key.
func (t Commands) anonymously(c *cli.Context, use func(ctx context.Context, src ledgerview.Source) error) error {
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	m, joined, err := localnode.JoinedMesh(dir)
	if err != nil {
		return err
	}
	if !joined || m.Value.Params.Team {
		return localnode.Connect(c, t.Terminal,
			func(ctx context.Context, cl *client.Client) error { return use(ctx, cl) })
	}
	key, err := identity.New()
	if err != nil {
		return err
	}
	return localnode.User{Home: dir, Key: key}.Joined(c.Context, m,
		func(ctx context.Context, cl *client.Client) error { return use(ctx, cl) })
}

// openMirror opens or creates a local copy of a mesh's ledger that applies entries with their original timestamps.
func openMirror(dir string, mesh record.Signed[record.Mesh]) (*ledgerview.Replay, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("ledger mirror: %w", term.PlainError(err))
	}
	r, err := ledgerview.OpenReplay("ledger mirror", dir, mesh)
	if err != nil {
		return nil, fmt.Errorf("ledger mirror: %w", err)
	}
	if err := atomicfile.WriteFile(filepath.Join(dir, "mesh.cbor"), mesh.Raw()); err != nil {
		r.Ledger.Close()
		return nil, fmt.Errorf("ledger mirror: %w", term.PlainError(err))
	}
	return r, nil
}

// catchUp fetches and applies the entries that the mirror lacks. It then compares the mirror's Merkle root with the
// root that the keepers signed. A mismatch means that the ledger's history was rewritten.
func (t Commands) catchUp(
	ctx context.Context, src ledgerview.Source, r *ledgerview.Replay,
) (fetched uint64, v headView, err error) {
	rep, err := src.Head(ctx)
	if err != nil {
		return 0, v, err
	}
	head, err := tree.Open(rep.Note, src.Mesh())
	if err != nil {
		return 0, v, &term.Refusal{Status: 7, Text: fmt.Sprintf("ledger mirror: %v", err)}
	}
	before := r.Next()
	if head.Size < before {
		return 0, v, &term.Refusal{
			Status: 7, Text: fmt.Sprintf("ledger mirror: the keeper has %d entries, fewer than the %d it had before",
				head.Size, before),
		}
	}
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	if head.Size > before {
		for row, err := range ledgerview.Pages(ctx, src, wire.QueryRequest{From: before, Size: head.Size}) {
			if err == nil {
				err = r.Add(row)
			}
			if err != nil {
				return 0, v, err
			}
			scr.At("mirror", r.Next(), head.Size, fmt.Sprintf("%d of %d entries", r.Next(), head.Size))
		}
	}
	if err := r.Flush(); err != nil {
		return 0, v, err
	}
	if got := r.Ledger.Head(); got.Size != head.Size || got.Root != head.Root {
		return 0, v, &term.Refusal{Status: 7,
			Text: fmt.Sprintf("ledger mirror: the copy of %d entries has root %v, "+
				"but the keepers signed %v at size %d: the ledger has been altered",
				got.Size, got.Root, head.Root, head.Size)}
	}
	if err := r.KeepHead(ctx, head); err != nil {
		return 0, v, err
	}
	return head.Size - before, headView{head.Size, head.Root}, nil
}
