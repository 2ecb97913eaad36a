package ledgercmd

import (
	"context"
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func (t Commands) appealCommand() *cli.Command {
	return &cli.Command{
		Name: "appeal", Usage: "Ask the keepers to review a check that your node has failed, within three days",
		ArgsUsage:   "CHECK",
		Flags:       []cli.Flag{&cli.BoolFlag{Name: "node", Value: true, Hidden: true}},
		Description: "meshctl ledger query --type check\nmeshctl ledger appeal 42",
		Action: term.WithOperands(1, 1, func(c *cli.Context, args []string) error {
			lease, err := t.failedLease(c, args[0])
			if err != nil {
				return err
			}
			return t.postAs(c, record.Entry{Kind: record.TypeAppeal, Appeal: &record.Appeal{Lease: lease}}, nil)
		}),
	}
}

func (t Commands) ruleCommand() *cli.Command {
	return &cli.Command{
		Name: "rule", Usage: "Uphold or dismiss a failed check with the approval of a quorum of keepers",
		ArgsUsage: "CHECK VERDICT", Flags: ApprovalFlags(),
		Description: "meshctl ledger rule 42 dismissed --approve\nmeshctl ledger rule 42 upheld --approval-out approval",
		Action: term.WithOperands(2, 2, func(c *cli.Context, args []string) error {
			v, err := record.ParseVerdict(args[1])
			if err != nil {
				return term.Usage("", "ledger rule: %v", err)
			}
			lease, err := t.failedLease(c, args[0])
			if err != nil {
				return err
			}
			e := record.Entry{Kind: record.TypeRuling, Ruling: &record.Ruling{Lease: lease, Verdict: v}}
			return t.Approved(c, e, nil)
		}),
	}
}

// failedLease returns the lease of the failed check at a ledger index.
func (t Commands) failedLease(c *cli.Context, index string) (lease record.Ref, _ error) {
	at, err := strconv.ParseUint(index, 10, 64)
	if err != nil {
		return lease, term.Usage("meshctl ledger query --type check", "%q is not the index of a ledger entry", index)
	}
	err = localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		p, _, err := (&tracer{src: cl}).proven(ctx, "check", at)
		if err != nil {
			return err
		}
		check := p.Entry.Value.Check
		if check == nil || check.Result != record.CheckFailed {
			return &wire.Error{Code: wire.Invalid, Text: fmt.Sprintf("entry %d is not a failed check", at),
				Next: "meshctl ledger query --type check"}
		}
		lease = check.Lease
		return nil
	})
	return lease, err
}
