package ledgercmd

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

func (t Commands) disputeCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name:      "challenge",
			Usage:     "Challenge a payout for your job; you lose a deposit if the challenge fails",
			ArgsUsage: "PAYOUT",
			Flags: []cli.Flag{
				&cli.StringFlag{
					Name:  "answer-within",
					Value: "24h",
					Usage: "`TIME` the gateway or the provider has to answer, between an hour and seven days",
				},
				&cli.BoolFlag{
					Name:  "node",
					Usage: "Sign with the node's key, so that a gateway can challenge on behalf of its tenants",
				},
			},
			Description: "meshctl job replay j-5wq2k7rn\n" +
				"meshctl ledger challenge 42\n" +
				"meshctl ledger challenge 42 --answer-within 72h",
			Action: term.WithOperands(1, 1, t.challenge),
		},
		{
			Name:      "resolve",
			Usage:     "Decide a challenge with the approval of a quorum of keepers, or close it after its deadline",
			ArgsUsage: "PAYOUT VERDICT",
			Flags:     ApprovalFlags(),
			Description: "meshctl ledger resolve 42 upheld --approve\n" +
				"meshctl ledger resolve 42 dismissed --approval-out approval\n" +
				"meshctl ledger resolve 42 undecided",
			Action: term.WithOperands(2, 2, t.resolve),
		},
		t.appealCommand(),
		t.ruleCommand(),
	}
}

func (t Commands) challenge(c *cli.Context, args []string) error {
	wait, err := jobspec.ParseTime(c.String("answer-within"))
	if err != nil {
		return term.Usage("", "ledger challenge: --answer-within: %v", err)
	}
	lease, err := t.paidLease(c, args[0])
	if err != nil {
		return err
	}
	return t.postAs(c, record.Entry{
		Kind: record.TypeChallenge, Challenge: &record.Challenge{
			Lease: lease, Deadline: record.At(time.Now()) + record.Span(wait),
		},
	}, nil)
}

func (t Commands) resolve(c *cli.Context, args []string) error {
	v, err := record.ParseVerdict(args[1])
	if err != nil {
		return term.Usage("", "ledger resolve: %v", err)
	}
	lease, err := t.paidLease(c, args[0])
	if err != nil {
		return err
	}
	return t.Approved(c, record.Entry{
		Kind: record.TypeResolve, Resolve: &record.Resolve{Lease: lease, Verdict: v},
	}, nil)
}

// paidLease returns the lease of a payout, which is specified as for `ledger trace`.
func (t Commands) paidLease(c *cli.Context, payout string) (lease record.Ref, err error) {
	q, err := payoutQuery(payout)
	if err != nil {
		return lease, err
	}
	return lease, localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		tr := &tracer{src: cl}
		at, err := tr.payout(ctx, q)
		if err != nil {
			return err
		}
		p, v, err := tr.proven(ctx, "payout", at)
		if err == nil && p.Entry.Value.Settle == nil {
			err = wire.Refuse(wire.Invalid,
				fmt.Sprintf("entry %d is not a payout: its type is %s, not settle", at, v.Kind))
		}
		if err == nil {
			lease = p.Entry.Value.Settle.Receipt.Value.Lease
		}
		return err
	})
}

// The disputed method adds a check for each entry that checks or disputes a lease's payout.
func (tr *tracer) disputed(ctx context.Context, lease record.Ref) error {
	for _, kind := range []record.EntryType{
		record.TypeChallenge, record.TypeAnswer, record.TypeResolve,
		record.TypeDelivered, record.TypeCheck, record.TypeAppeal, record.TypeRuling,
	} {
		for row, err := range tr.src.Query(ctx, wire.QueryRequest{Lease: lease, Kind: kind}) {
			if err != nil {
				return err
			}
			if _, _, err := tr.proven(ctx, kind.String(), row.Index); err != nil {
				return err
			}
			v, err := ledgerview.ViewRow(row)
			if err != nil {
				return err
			}
			tr.check("dispute", true, "%s %s", kind, v.Reason)
		}
	}
	return nil
}

func (t Commands) accuseCommand() *cli.Command {
	return &cli.Command{
		Name: "accuse", Usage: "Report keepers that signed two conflicting tree heads, with the heads as evidence",
		ArgsUsage:   "HEAD HEAD",
		Description: "meshctl ledger accuse head.mine head.theirs", Action: term.WithOperands(2, 2, t.accuse),
	}
}

const maxHeadFile = 64 << 10

func (t Commands) accuse(c *cli.Context, args []string) error {
	var heads [2]string
	for i, path := range args {
		b, err := term.ReadFileLimit(path, maxHeadFile)
		if err != nil {
			return term.Usage("", "ledger accuse: %v", term.PlainError(err))
		}
		heads[i] = string(b)
	}
	key, err := signer(c)
	if err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		all, err := tree.Forks(heads[0], heads[1], cl.Mesh())
		if err != nil {
			return &term.Refusal{Status: 7, Text: fmt.Sprintf("ledger accuse: %v", err)}
		}
		for _, e := range all {
			body, err := record.Encode(e)
			if err != nil {
				return err
			}
			entry := record.Entry{Kind: record.TypeEvidence, Idem: sha256.Sum256(body), Evidence: &e}
			if err := t.send(ctx, c, cl, key, entry); err != nil {
				return err
			}
		}
		return nil
	})
}
