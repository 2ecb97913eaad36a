package ledgercmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/client"
)

func (t Commands) verifyCommand() *cli.Command {
	return &cli.Command{
		Name: "verify", Usage: "Verify the whole ledger, or verify a proof file offline", ArgsUsage: "[FILE | A B]",
		Flags: append(dirFlags(),
			&cli.BoolFlag{
				Name:  "full",
				Usage: "Replay the whole ledger and verify every entry; this is the default when no proof file is given",
			},
			&cli.BoolFlag{
				Name:  "rebuild",
				Usage: "Rebuild the ledger in --dir from its entries, and check that the result is identical",
			},
			&cli.BoolFlag{Name: "unsigned", Usage: "Accept a copy in --dir that no quorum of keepers has signed"},
			&cli.StringFlag{Name: "out", Usage: "Keep the result of --rebuild in `DIR`"},
			&cli.BoolFlag{
				Name: "consistency",
				Usage: "Verify that tree head B extends tree head A; each argument is a tree head file, " +
					"a proof file, a ledger size, or 'now' (the default for B)",
			},
			&cli.UintFlag{Name: "witnesses", Usage: "Require that `N` witnesses have cosigned the tree head in FILE"}),
		Description: "meshctl ledger verify\n" +
			"meshctl ledger verify out/proof.tlog\n" +
			"meshctl ledger verify proof.tlog --mesh mesh.cbor -o json\n" +
			"meshctl ledger verify --rebuild --dir copy\n" +
			"meshctl ledger verify --consistency old-proof.tlog now",
		Action: func(c *cli.Context) error {
			err := t.ledgerVerify(c)
			if term.Status(err) == 7 { // A failed verification is also printed in the -o format.
				var view any = verdictView{Error: term.Clean(err.Error())}
				if failed, ok := errors.AsType[consistencyError](err); ok {
					view = failed.view
				}
				if _, e := t.Encode(c, view); e != nil {
					return e
				}
			}
			return err
		},
	}
}

func (t Commands) ledgerVerify(c *cli.Context) error {
	most := 1
	if c.Bool("consistency") {
		most = 2
	}
	args, err := term.Operands(c, most-1, most)
	if err != nil {
		return err
	}
	if c.IsSet("witnesses") && (c.Bool("consistency") || len(args) == 0) {
		return term.Usage("meshctl ledger prove ENTRY --out FILE",
			"ledger verify: --witnesses applies only to a single proof file")
	}
	if err := term.RequireFlag(c, "out", "rebuild"); err != nil {
		return err
	}
	if c.Bool("consistency") {
		err := term.RefuseFlags(c, "full rebuild unsigned",
			"cannot be used with --consistency, which compares only two tree heads",
			"run ledger verify again without --consistency")
		if err != nil {
			return err
		}
	}
	switch {
	case c.Bool("unsigned") && !c.IsSet("dir"):
		return term.Usage("", "ledger verify: --unsigned requires --dir DIR")
	case c.Bool("consistency") && len(args) == 2:
		return t.verifyConsistency(c, args[0], args[1])
	case c.Bool("consistency"):
		return t.verifyConsistency(c, args[0], "now")
	case len(args) == 1 && (c.Bool("full") || c.Bool("rebuild") || c.IsSet("dir")):
		return term.Usage("meshctl ledger verify --help",
			"ledger verify: --full, --rebuild and --dir cannot be used with the proof file %s", args[0])
	case len(args) == 1:
		return t.verifyFile(c, args[0])
	case c.IsSet("dir"):
		return t.verifyDir(c)
	case c.Bool("rebuild"):
		return term.Usage("",
			"ledger verify: --rebuild requires --dir DIR, the copy of the ledger to rebuild")
	}
	if !localnode.HasLedger(c) {
		return &term.Refusal{Status: 5,
			Text: "ledger verify: this home has joined no mesh, so there is no ledger to verify",
			Next: "meshctl mesh join ADDR#MESHID, or meshctl ledger verify --dir DIR --mesh FILE"}
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		mesh := cl.Mesh()
		if c.IsSet("mesh") {
			if mesh, err = trustedMesh(c); err != nil {
				return err
			}
		}
		return t.verifyStream(ctx, c, cl, mesh)
	})
}

// verifyDir verifies a local copy of the ledger and its signed tree head, without a node.
func (t Commands) verifyDir(c *cli.Context) error {
	f, err := t.openLocalLedger(c)
	if err != nil {
		return err
	}
	defer f.close()
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	at := func(done, total uint64) { scr.At("verify", done, total, fmt.Sprintf("%d of %d entries", done, total)) }
	var rep ledger.Report
	if c.Bool("rebuild") {
		rep, err = rebuildDir(c, f, at)
	} else {
		rep, err = f.ledger.Verify(c.Context, at)
	}
	if err != nil {
		return fmt.Errorf("ledger %w", err)
	}
	if err := f.ledger.SavedHeadError(); err != nil {
		return fmt.Errorf("ledger verify: the copy's signed tree head is invalid: %w", err)
	}
	scr.Close()
	v := verdictView{OK: true, Entries: rep.Entries, Head: headView{rep.Head.Size, rep.Head.Root}, Mesh: f.mesh.Ref()}
	if h := f.ledger.Signed(); h.Note != "" {
		v.Signed = &headView{h.Size, h.Root}
	} else if !c.Bool("unsigned") {
		return &term.Refusal{Status: 7, Next: "a mirror or a running keeper's backup; to check only the entries, --unsigned",
			Text: "ledger verify: this copy has no tree head that a quorum of keepers signed, so entries may be missing"}
	}
	return t.showVerdict(c, v)
}

// rebuildDir rebuilds all derived state from the entries, in --out or else in a temporary directory.
func rebuildDir(c *cli.Context, f *localLedger, progress func(done, total uint64)) (ledger.Report, error) {
	out := c.String("out")
	if out == "" {
		tmp, err := os.MkdirTemp("", "meshctl-rebuild-")
		if err != nil {
			return ledger.Report{}, err
		}
		defer os.RemoveAll(tmp)
		out = filepath.Join(tmp, "ledger")
	}
	return f.ledger.Rebuild(c.Context, out, progress)
}

func (t Commands) verifyStream(
	ctx context.Context, c *cli.Context, cl ledgerview.Source, mesh record.Signed[record.Mesh],
) error {
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	at := func(done, total uint64) { scr.At("verify", done, total, fmt.Sprintf("%d of %d entries", done, total)) }
	return ledgerview.ReplayLog(ctx, cl, mesh, at, func(l *ledger.Ledger) error {
		scr.Close()
		head := l.UnsignedHead()
		return t.showVerdict(c, verdictView{
			OK: true, Entries: head.Size, Head: headView{head.Size, head.Root}, Mesh: mesh.Ref(),
		})
	})
}

type consistencyView struct {
	OK    bool       `json:"ok"`
	Older headView   `json:"older"`
	Newer headView   `json:"newer"`
	Mesh  record.Ref `json:"mesh"`
	Error string     `json:"error,omitempty"`
	// Evidence holds the two signed tree heads if they contradict each other.
	Evidence []string `json:"evidence,omitempty"`
}

// A consistencyError is a failed consistency check, with the result to print for it.
type consistencyError struct {
	error
	view consistencyView
}

func (e consistencyError) Unwrap() error { return e.error }

// verifyConsistency verifies that the larger of two signed tree heads extends the smaller.
func (t Commands) verifyConsistency(c *cli.Context, a, b string) error {
	return t.readLog(c, func(ctx context.Context, src ledgerview.Source) error {
		mesh := src.Mesh()
		if c.IsSet("mesh") {
			var err error
			if mesh, err = trustedMesh(c); err != nil {
				return err
			}
		}
		older, err := signedHead(ctx, src, mesh, a)
		if err != nil {
			return err
		}
		newer, err := signedHead(ctx, src, mesh, b)
		if err != nil {
			return err
		}
		if older.Size > newer.Size {
			older, newer = newer, older
		}
		v := consistencyView{
			Older: headView{older.Size, older.Root}, Newer: headView{newer.Size, newer.Root}, Mesh: mesh.Ref(),
		}
		err = consistent(ctx, src, older, newer)
		if v.OK = err == nil; !v.OK {
			v.Error = term.Clean(err.Error())
			if older.Size == newer.Size {
				v.Evidence = []string{older.Note, newer.Note}
			}
			return consistencyError{&term.Refusal{Status: 7, Text: "ledger verify: " + err.Error()}, v}
		}
		return term.Show(t.Terminal, c, v, []term.Column[consistencyView]{
			{Head: "result", Cell: func(consistencyView) string {
				return "ok: the newer tree head extends the older one"
			}},
			{Head: "older", Cell: func(v consistencyView) string {
				return fmt.Sprintf("%d %s", v.Older.Size, v.Older.Root)
			}},
			{Head: "newer", Cell: func(v consistencyView) string {
				return fmt.Sprintf("%d %s", v.Newer.Size, v.Newer.Root)
			}},
			{Head: "mesh", Cell: func(v consistencyView) string { return v.Mesh.String() }},
		})
	})
}

// consistent fetches and verifies the consistency proof between two signed tree heads.
func consistent(ctx context.Context, src ledgerview.Source, older, newer tree.Head) error {
	if older.Size == newer.Size {
		if older.Root != newer.Root {
			return fmt.Errorf("the keepers signed two different ledgers of %d entries; keep both tree heads as evidence",
				older.Size)
		}
		return nil
	}
	path, err := src.Consistency(ctx, older.Size, newer.Size)
	if err != nil {
		return err
	}
	return tree.CheckConsistency(older, newer, path)
}

// signedHead reads a signed tree head from the named file, which holds either a tree head or a proof. If no such file
// exists, the name is parsed as a ledger size or "now".
func signedHead(
	ctx context.Context, src ledgerview.Source, mesh record.Signed[record.Mesh], name string,
) (tree.Head, error) {
	b, err := term.ReadFileLimit(name, maxProofFile)
	switch {
	case err == nil:
		return headOf(name, b, ledgerview.Newest(src, mesh))
	case !errors.Is(err, fs.ErrNotExist):
		return tree.Head{}, term.Usage("", "ledger verify: %v", term.PlainError(err))
	}
	size := uint64(0)
	if name != "now" {
		if size, err = ledgerview.ParseIndex(name); err != nil || size == 0 {
			return tree.Head{}, term.Usage("",
				"ledger verify: invalid tree head %q: use a tree head or proof file, a ledger size, or now", name)
		}
	}
	rep, err := src.HeadAt(ctx, size)
	if err != nil {
		return tree.Head{}, err
	}
	head, err := tree.Open(rep.Note, ledgerview.Newest(src, mesh))
	if err == nil && size > 0 && head.Size != size {
		err = fmt.Errorf("%w: its size is %d, not %d", tree.ErrHead, head.Size, size)
	}
	if err != nil {
		return head, &term.Refusal{Status: 7, Text: fmt.Sprintf("ledger verify: %s: %v", name, err)}
	}
	return head, nil
}

func headOf(name string, b []byte, mesh record.Signed[record.Mesh]) (tree.Head, error) {
	text := string(b)
	var p tree.Proof
	if p.UnmarshalText(b) == nil {
		text = p.Head.Note
	}
	head, err := tree.Open(text, mesh)
	if err != nil {
		return head, &term.Refusal{Status: 7, Text: fmt.Sprintf("ledger verify: %s: %v", name, err)}
	}
	return head, nil
}
