package ledgercmd

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func (t Commands) ledgerProve(c *cli.Context, args []string) error {
	index, err := ledgerview.ParseIndex(args[0])
	if err != nil {
		return term.Usage("meshctl ledger query", "ledger prove: %v", err)
	}
	return t.readLog(c, func(ctx context.Context, src ledgerview.Source) error {
		if c.Bool("cose") {
			return t.proveCOSE(ctx, c, src, index)
		}
		p, err := proveWitnessed(ctx, src, index, int(c.Uint("witnesses")))
		if err != nil {
			return err
		}
		text, err := p.MarshalText()
		if err != nil {
			return err
		}
		return t.writeProof(c, text, proofView{Index: p.Index, Size: p.Head.Size, Proof: string(text)})
	})
}

// proveWitnessed returns a proof with a tree head cosigned by n witnesses. Witnesses poll every second, so the call
// may have to wait if the entry is recent.
func proveWitnessed(ctx context.Context, src ledgerview.Source, index uint64, n int) (tree.Proof, error) {
	if have := len(src.Mesh().Value.Witnesses); n > have {
		return tree.Proof{}, term.Usage("meshctl mesh show",
			"ledger prove: --witnesses %d: the mesh file lists only %d witnesses", n, have)
	}
	for {
		p, err := src.Prove(ctx, index)
		if err != nil || len(tree.Witnesses(p.Head, src.Mesh().Value)) >= n {
			return p, err
		}
		if _, live := src.(*client.Client); !live {
			return p, &term.Refusal{
				Status: 7, Text: fmt.Sprintf("ledger prove: fewer than %d witnesses have cosigned the copy's tree head",
					n), Next: "meshctl ledger prove without --dir",
			}
		}
		select {
		case <-time.After(localnode.PollInterval):
		case <-ctx.Done():
			return p, context.Cause(ctx)
		}
	}
}

// proveCOSE writes a COSE Receipt, which a keeper signs on request.
func (t Commands) proveCOSE(ctx context.Context, c *cli.Context, src ledgerview.Source, index uint64) error {
	err := term.RefuseFlags(c, "witnesses", "cannot be used with --cose, because a COSE Receipt has no cosignatures",
		"leave out --cose")
	if err != nil {
		return err
	}
	cl, ok := src.(*client.Client)
	if !ok {
		return term.Usage("",
			"ledger prove: --cose cannot be used with --dir, because a running keeper must sign the COSE Receipt")
	}
	b, proven, err := cl.Receipt(ctx, index)
	if err != nil {
		return err
	}
	format := c.String("output")
	if !c.IsSet("out") && format != "json" && format != "yaml" && term.IsTerminal(t.Out) {
		return term.Usage("", "ledger prove: a COSE Receipt is binary: add --out FILE")
	}
	return t.writeProof(c, b, proofView{Index: index, Size: proven.Head.Size, Receipt: b})
}

// writeProof writes a proof to --out or stdout. With -o json or -o yaml, stdout gets the view instead.
func (t Commands) writeProof(c *cli.Context, b []byte, view proofView) error {
	out := c.String("out")
	if out == "" || out == term.StdinName {
		if done, err := t.Encode(c, view); done {
			return err
		}
		_, err := t.Out.Write(b)
		return err
	}
	if err := os.WriteFile(out, b, 0o666); err != nil {
		return fmt.Errorf("ledger prove: %w", term.PlainError(err))
	}
	t.Hint("check", "meshctl ledger verify "+term.ShellWord(out))
	_, err := t.Encode(c, view)
	return err
}

type proofView struct {
	Index   uint64 `json:"index"`
	Size    uint64 `json:"size"`
	Proof   string `json:"proof,omitempty"`
	Receipt []byte `json:"cose_receipt,omitempty"` // base64
}

// verifyFile verifies a proof offline, using only the mesh file.
func (t Commands) verifyFile(c *cli.Context, path string) error {
	var text []byte
	var err error
	if path == term.StdinName {
		text, err = term.ReadAll(t.In, maxProofFile)
	} else {
		text, err = term.ReadFileLimit(path, maxProofFile)
	}
	if err != nil {
		return term.Usage("", "ledger verify: %v", term.PlainError(err))
	}
	mesh, err := trustedMesh(c)
	if err != nil {
		return err
	}
	proven, err := checkProof(text, mesh)
	if err != nil {
		return term.Unverified("ledger verify: "+path, err)
	}
	witnesses := tree.Witnesses(proven.Head, mesh.Value)
	if n := c.Uint("witnesses"); uint(len(witnesses)) < n {
		return &term.Refusal{Status: 7,
			Text: fmt.Sprintf("ledger verify: %s: %d witnesses have cosigned its tree head, but %d are required",
				path, len(witnesses), n),
			Next: fmt.Sprintf("meshctl ledger prove %d --witnesses %d", proven.Index, n)}
	}
	entry, err := ledgerview.ViewEntry(proven.Index, proven.Time, proven.Entry)
	if err != nil {
		return err
	}
	v := verdictView{
		OK: true, Entries: 1, Head: headView{proven.Head.Size, proven.Head.Root}, Mesh: mesh.Ref(), Entry: &entry,
		Witnesses: witnesses,
	}
	return t.showVerdict(c, v)
}

// checkProof verifies a tlog-proof or a COSE Receipt.
func checkProof(b []byte, mesh record.Signed[record.Mesh]) (tree.Proven, error) {
	if tree.IsReceipt(b) {
		return tree.CheckReceipt(b, mesh)
	}
	var p tree.Proof
	if err := p.UnmarshalText(b); err != nil {
		return tree.Proven{}, err
	}
	proven, err := tree.Check(p, mesh)
	if err != nil {
		return proven, fmt.Errorf("entry %d: %w", p.Index, err)
	}
	return proven, nil
}

const maxProofFile = 1 << 20

type verdictView struct {
	OK      bool                  `json:"ok"`
	Error   string                `json:"error,omitempty"`
	Entries uint64                `json:"entries"`
	Head    headView              `json:"head"`
	Mesh    record.Ref            `json:"mesh"`
	Signed  *headView             `json:"signed,omitempty"` // keeper-signed tree head stored with a local copy
	Entry   *ledgerview.EntryView `json:"entry,omitempty"`  // entry that a proof covers

	Witnesses []record.NodeID `json:"witnesses,omitempty"` // witnesses that cosigned a proof's tree head
}

type headView struct {
	Size uint64     `json:"size"`
	Root record.Ref `json:"root"`
}

func (t Commands) showVerdict(c *cli.Context, v verdictView) error {
	return term.Show(t.Terminal, c, v, []term.Column[verdictView]{
		{Head: "result", Cell: func(v verdictView) string {
			if v.Entry != nil {
				return fmt.Sprintf("ok: entry %d is in the ledger", v.Entry.Index)
			}
			return fmt.Sprintf("ok: %d entries; all signatures, rules and hashes verified", v.Entries)
		}},
		{Head: "entry", Cell: func(v verdictView) string {
			if v.Entry == nil {
				return ""
			}
			return strings.Join([]string{v.Entry.Kind, v.Entry.Time.String(), v.Entry.About()}, " · ")
		}},
		{Head: "tree head", Cell: func(v verdictView) string { return fmt.Sprintf("%d %s", v.Head.Size, v.Head.Root) }},
		{Head: "signed", Cell: func(v verdictView) string {
			if v.Signed == nil {
				return ""
			}
			return fmt.Sprintf("%d %s", v.Signed.Size, v.Signed.Root)
		}},
		{Head: "mesh", Cell: func(v verdictView) string { return v.Mesh.String() }},
	})
}

// ledgerTile prints the resource at a C2SP tlog-tiles path, so that the ledger can be served by any web server and
// read by standard clients.
func (t Commands) ledgerTile(c *cli.Context, args []string) (err error) {
	var q wire.TileRequest
	if args[0] != "checkpoint" {
		if q, err = tileAt(args[0]); err != nil {
			return term.Usage("", "ledger tile: %v", err)
		}
	}
	return t.readLog(c, func(ctx context.Context, src ledgerview.Source) error {
		if q.Width == 0 {
			rep, err := src.HeadAt(ctx, 0)
			if err != nil {
				return err
			}
			_, err = t.Out.Write([]byte(rep.Note))
			return err
		}
		b, err := src.Tile(ctx, q)
		if err != nil {
			return err
		}
		_, err = t.Out.Write(b)
		return err
	})
}

// tileAt parses a C2SP tlog-tiles path: tile/LEVEL/INDEX or tile/entries/INDEX, with .p/WIDTH for a partial tile.
// This is package tlog's path format without the height, which is always 8.
func tileAt(path string) (wire.TileRequest, error) {
	level, rest, ok := strings.Cut(strings.TrimPrefix(path, "tile/"), "/")
	entries := level == "entries"
	if entries {
		level = "data"
	}
	tile, err := tlog.ParseTilePath("tile/8/" + level + "/" + rest)
	if !ok || err != nil || !strings.HasPrefix(path, "tile/") || path == "tile/data/"+rest || tile.L > 7 {
		return wire.TileRequest{},
			fmt.Errorf("invalid tile path %q: use checkpoint, tile/LEVEL/INDEX or tile/entries/INDEX, "+
				"such as tile/0/x001/234.p/5",
				path)
	}
	return wire.TileRequest{
		Level: uint8(max(tile.L, 0)), Index: uint64(tile.N), Width: uint16(tile.W), Entries: entries,
	}, nil
}
