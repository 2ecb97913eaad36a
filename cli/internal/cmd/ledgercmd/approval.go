package ledgercmd

import (
	"crypto/sha256"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
)

// ApprovalFlags returns the flags of commands whose entry needs approval by a quorum of keepers.
func ApprovalFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "approve", Usage: "Approve this action with this node's keeper key"},
		&cli.StringSliceFlag{Name: "approval", Usage: "Add another keeper's approval from `FILE` (repeatable)"},
		&cli.StringFlag{
			Name:  "approval-out",
			Usage: "Only write this keeper's approval to `FILE`, for another keeper to submit",
		},
	}
}

const maxApproval = 4096

// Approved appends an entry that needs the approval of several keepers, attaching the approvals given by the flags.
// With --approval-out, it appends nothing and instead writes this keeper's approval to a file.
func (t Commands) Approved(c *cli.Context, e record.Entry, ready readyFunc) error {
	e.V = 1
	body, err := record.Encode(e)
	if err != nil {
		return err
	}
	e.Idem = sha256.Sum256(body) // The idempotency key is the content hash, so resending has no further effect.
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	if out := c.String("approval-out"); out != "" {
		err := term.RefuseFlags(c, "approval", "cannot be used with --approval-out, which submits nothing",
			"pass the approvals to the keeper that submits, with --approve")
		if err != nil {
			return err
		}
		return writeApproval(out, dir, e)
	}
	for _, path := range c.StringSlice("approval") {
		b, err := term.ReadFileLimit(path, maxApproval)
		if err != nil {
			return term.Usage("", "%s: %v", term.Prefix(term.CommandName(c)), term.PlainError(err))
		}
		a, err := record.Open[record.Approval](b)
		if err != nil {
			return &term.Refusal{Status: 7, Text: fmt.Sprintf("approval %s: %v", path, err)}
		}
		e.Approvals = append(e.Approvals, a)
	}
	return t.postAs(c, e, func(m record.Mesh, by record.NodeID, e *record.Entry) error {
		if ready != nil {
			if err := ready(m, by, e); err != nil {
				return err
			}
		}
		if !c.Bool("approve") {
			return nil
		}
		a, err := signApproval(dir, m, *e)
		e.Approvals = append(e.Approvals, a)
		return err
	})
}

// writeApproval writes this keeper's approval of e to the file out.
func writeApproval(out, dir string, e record.Entry) error {
	m, err := localnode.ReadMesh(localnode.CurrentMesh(dir))
	if err != nil {
		return err
	}
	a, err := signApproval(dir, m.Value, e)
	if err != nil {
		return err
	}
	if err := os.WriteFile(out, a.Raw(), 0o666); err != nil {
		return fmt.Errorf("approval: %w", term.PlainError(err))
	}
	return nil
}

// signApproval signs an approval of e with the home's node key, which must be a keeper's.
func signApproval(dir string, m record.Mesh, e record.Entry) (a record.Signed[record.Approval], err error) {
	path := localnode.NodeKeyFile(dir)
	if _, err := os.Lstat(path); err != nil {
		return a, &term.Refusal{
			Status: 4, Text: "approve: no keeper key found at " + path, Next: "run the command on a keeper",
		}
	}
	key, err := identity.Open(path)
	if err != nil {
		return a, err
	}
	if _, ok := m.Keeper(key.ID()); !ok {
		return a, &term.Refusal{
			Status: 4, Text: fmt.Sprintf("approve: %s is not a keeper of mesh %s", key.ID().Short(), m.Name),
			Next: "meshctl mesh show",
		}
	}
	matter, err := record.Matter(m, e)
	if err != nil {
		return a, err
	}
	return record.Sign(key, record.Approval{Matter: matter})
}
