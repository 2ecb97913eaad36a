package ledgercmd

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/jobspec"
	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

func (t Commands) AccountCommand() *cli.Command {
	return &cli.Command{Name: "account", Usage: "accounts, which keys are", Subcommands: append([]*cli.Command{
		{
			Name: "show", Usage: "show what an account has, or yours", ArgsUsage: "[ACCOUNT]",
			Description: "meshctl account show\nmeshctl account show -o json",
			Action:      term.WithOperands(0, 1, t.balance),
		},
		{
			Name: "deposit", Usage: "credit an account; only the holder of the mint's key may", ArgsUsage: "ACCOUNT CREDITS",
			Flags:       append([]cli.Flag{&cli.StringFlag{Name: "external", Usage: "what it is for, outside: `REF` counts once (wanted)"}}, ApprovalFlags()...),
			Description: "meshctl account deposit $(meshctl key show -o name) 10.00 --external invoice-17\nmeshctl account deposit ACCOUNT 50000 --external big-1 --approve",
			Action:      term.WithOperands(2, 2, t.deposit),
		},
	}, append(t.moneyCommands(), t.ownCommands()...)...)}
}

type depositView struct {
	Account  record.NodeID `json:"account"`
	Amount   record.Amount `json:"amount_ucr"`
	External string        `json:"external"`
	Entry    uint64        `json:"entry"`
}

func (t Commands) deposit(c *cli.Context, args []string) error {
	to, err := record.ParseNodeID(args[0])
	if err != nil {
		return term.Usage("meshctl key show", "account deposit: %v", err)
	}
	amount, err := amountOf(c, args[1])
	if err != nil {
		return err
	}
	external, err := externalOf(c)
	if err != nil {
		return err
	}
	if c.Bool("approve") || c.IsSet("approval") || c.IsSet("approval-out") {
		e := record.Entry{Kind: record.TypeDeposit, Deposit: &record.Deposit{To: to, Amount: amount, External: external}}
		return t.Approved(c, e, mintOnly)
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		if err := mintOnly(cl.Mesh().Value, cl.ID(), nil); err != nil {
			return err
		}
		place, err := cl.Deposit(ctx, to, amount, external)
		if err != nil {
			return err
		}
		return term.Show(t.Terminal, c, depositView{to, amount, external, place.Index}, []term.Column[depositView]{
			{Head: "account", Cell: func(v depositView) string { return v.Account.String() }},
			{Head: "amount", Cell: func(v depositView) string { return humanize.Credits(v.Amount) + " cr" }},
			{Head: "external", Cell: func(v depositView) string { return v.External }},
			{Head: "entry", Cell: func(v depositView) string { return fmt.Sprint(v.Entry) }},
		})
	})
}

var (
	earnedFlag = &cli.BoolFlag{Name: "earned", Usage: "take it from what you have earned, not from what is free"}
	nodeFlag   = &cli.BoolFlag{Name: "node", Usage: "do it as this home's node, whose account has what it earned"}
	onceFlag   = &cli.StringFlag{Name: "once", Usage: "do it once for `WORD`, however often the command runs"}
)

// moneyCommands are those that move an account's own credits.
func (t Commands) moneyCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name: "transfer", Usage: "give credits to another account, or free what you have earned", ArgsUsage: "ACCOUNT CREDITS",
			Flags:       []cli.Flag{earnedFlag, nodeFlag, onceFlag},
			Description: "meshctl account transfer $(meshctl key show -o name) 2.5 --earned --node\nmeshctl account transfer ACCOUNT 10 --once invoice-17",
			Action:      term.WithOperands(2, 2, t.transfer),
		},
		{
			Name: "top-up", Usage: "give a job more to spend than its --max-total; tasks that stand still go on", ArgsUsage: "JOB CREDITS",
			Flags: []cli.Flag{onceFlag}, Description: "meshctl account top-up j-5wq2k7rn 2.50", Action: term.WithOperands(2, 2, t.topUp),
		},
		{
			Name: "withdraw", Usage: "ask the mint to pay credits out; they are pending until it confirms", ArgsUsage: "CREDITS",
			Flags:       []cli.Flag{&cli.StringFlag{Name: "external", Usage: "whom the mint pays: `REF`, by which it knows you; public (wanted)"}, earnedFlag, nodeFlag, onceFlag},
			Description: "meshctl account withdraw 10 --external customer-17 --earned --node",
			Action:      term.WithOperands(1, 1, t.withdraw),
		},
		{
			Name: "confirm", Usage: "end a withdrawal; only the holder of the mint's key may", ArgsUsage: "WITHDRAWAL",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "external", Usage: "it was paid by `REF`, which counts once"},
				&cli.BoolFlag{Name: "cancel", Usage: "give it back: it was not paid"},
			},
			Description: "meshctl ledger query --type withdraw\nmeshctl account confirm WITHDRAWAL --external payment-4711\nmeshctl account confirm WITHDRAWAL --cancel",
			Action:      term.WithOperands(1, 1, t.confirm),
		},
		{
			Name: "stake", Usage: "add credits to your bond", ArgsUsage: "CREDITS", Flags: []cli.Flag{earnedFlag, nodeFlag, onceFlag},
			Description: "meshctl account stake 25 --earned --node", Action: term.WithOperands(1, 1, t.stake),
		},
		{
			Name: "unstake", Usage: "take back part of your bond; vest pays it out once the mesh's wait is over", ArgsUsage: "CREDITS",
			Flags:       []cli.Flag{nodeFlag, onceFlag},
			Description: "meshctl account unstake 5\nmeshctl account vest", Action: term.WithOperands(1, 1, t.unstake),
		},
		{
			Name: "vest", Usage: "pay out what has become payable: of what was held back, and of a bond", ArgsUsage: "[ACCOUNT]", Flags: []cli.Flag{nodeFlag},
			Description: "meshctl account vest\nmeshctl account vest --node", Action: term.WithOperands(0, 1, t.vest),
		},
		{
			Name: "reward", Usage: "pay from the mesh's own fees; a quorum of keepers must approve", ArgsUsage: "ACCOUNT CREDITS",
			Flags: append(ApprovalFlags(), &cli.StringFlag{Name: "external", Usage: "what it is for: `REF` counts once (wanted)"},
				&cli.BoolFlag{Name: "insurance", Usage: "take it from the insurance, not from the fees"}),
			Description: "meshctl account reward ACCOUNT 1 --external canary-3 --approve", Action: term.WithOperands(2, 2, t.reward),
		},
	}
}

func (t Commands) transfer(c *cli.Context, args []string) error {
	to, err := record.ParseNodeID(args[0])
	if err != nil {
		return term.Usage("meshctl key show", "account transfer: %v", err)
	}
	amount, err := amountOf(c, args[1])
	if err != nil {
		return err
	}
	return t.post(c, record.Entry{Kind: record.TypeTransfer, Transfer: &record.Transfer{To: to, Amount: amount, Earned: c.Bool("earned")}})
}

func (t Commands) topUp(c *cli.Context, args []string) error {
	job, err := jobspec.JobPrefix(args[0])
	if err != nil {
		return err
	}
	amount, err := amountOf(c, args[1])
	if err != nil {
		return err
	}
	key, err := signer(c)
	if err != nil {
		return err
	}
	e := record.Entry{Kind: record.TypeTopUp, Idem: idemOf(c)}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		info, err := jobspec.FindJob(ctx, cl, job)
		if err != nil {
			return err
		}
		e.Stream, e.TopUp = info.Job, &record.TopUp{Job: info.Job, Amount: amount}
		return t.send(ctx, c, cl, key, e)
	})
}

func (t Commands) withdraw(c *cli.Context, args []string) error {
	amount, err := amountOf(c, args[0])
	if err != nil {
		return err
	}
	external, err := externalOf(c)
	if err != nil {
		return err
	}
	return t.post(c, record.Entry{Kind: record.TypeWithdraw, Withdraw: &record.Withdraw{Amount: amount, External: external, Earned: c.Bool("earned")}})
}

func (t Commands) confirm(c *cli.Context, args []string) error {
	name, err := record.ParseRef(args[0])
	if err != nil {
		return term.Usage("meshctl ledger query --type withdraw -o wide", "account confirm: %v", err)
	}
	if c.Bool("cancel") == c.IsSet("external") {
		return term.Usage("meshctl account confirm --help", "account confirm: want --external REF of the payment, or --cancel")
	}
	body := record.Confirm{Withdrawal: name, Paid: !c.Bool("cancel"), External: c.String("external")}
	return t.postAs(c, record.Entry{Kind: record.TypeConfirm, Idem: sha256.Sum256(append([]byte("confirm"), name[:]...)), Confirm: &body}, mintOnly)
}

func (t Commands) stake(c *cli.Context, args []string) error {
	amount, err := amountOf(c, args[0])
	if err != nil {
		return err
	}
	return t.post(c, record.Entry{Kind: record.TypeStake, Stake: &record.Stake{Amount: amount, Earned: c.Bool("earned")}})
}

func (t Commands) unstake(c *cli.Context, args []string) error {
	amount, err := amountOf(c, args[0])
	if err != nil {
		return err
	}
	return t.post(c, record.Entry{Kind: record.TypeUnstake, Unstake: &record.Unstake{Amount: amount}})
}

func (t Commands) vest(c *cli.Context, args []string) (err error) {
	body := record.Vest{}
	if len(args) == 1 {
		if body.Of, err = record.ParseNodeID(args[0]); err != nil {
			return term.Usage("meshctl key show", "account vest: %v", err)
		}
	}
	return t.postAs(c, record.Entry{Kind: record.TypeVest, Vest: &body}, func(_ record.Mesh, by record.NodeID, _ *record.Entry) error {
		if body.Of == (record.NodeID{}) {
			body.Of = by
		}
		return nil
	})
}

func (t Commands) reward(c *cli.Context, args []string) error {
	to, err := record.ParseNodeID(args[0])
	if err != nil {
		return term.Usage("", "account reward: %v", err)
	}
	amount, err := amountOf(c, args[1])
	if err != nil {
		return err
	}
	external, err := externalOf(c)
	if err != nil {
		return err
	}
	e := record.Entry{Kind: record.TypeReward, Reward: &record.Reward{To: to, Amount: amount, Insurance: c.Bool("insurance"), External: external}}
	return t.Approved(c, e, nil)
}

func amountOf(c *cli.Context, s string) (record.Amount, error) {
	name := term.CommandName(c)
	a, err := record.ParseAmount(s)
	if err == nil && a == 0 {
		err = fmt.Errorf("want more than 0")
	}
	if err != nil {
		return 0, term.Usage(name+" --help", "%s%v", term.Prefix(name), err)
	}
	return a, nil
}

func externalOf(c *cli.Context) (string, error) {
	name, s := term.CommandName(c), c.String("external")
	if s == "" || len(s) > 128 {
		return "", term.Usage(name+" --help", "%swant --external REF, at most 128 bytes", term.Prefix(name))
	}
	return s, nil
}

// mintOnly says at once what the ledger would refuse.
func mintOnly(m record.Mesh, by record.NodeID, _ *record.Entry) error {
	if mint := m.Mint.ID(); mint != by {
		return &wire.Error{Code: wire.Denied, Next: "meshctl key show",
			Text: fmt.Sprintf("only the mint's key (%s) may, and yours is %s", mint.Short(), by.Short())}
	}
	return nil
}

// post writes an entry of the user's own, and shows what it did.
func (t Commands) post(c *cli.Context, e record.Entry) error { return t.postAs(c, e, nil) }

// A readyFunc has a last word before an entry of a party's is written.
type readyFunc = func(m record.Mesh, by record.NodeID, e *record.Entry) error

// postAs is post with a last word.
func (t Commands) postAs(c *cli.Context, e record.Entry, ready readyFunc) error {
	if e.Idem == (record.Ref{}) {
		e.Idem = idemOf(c)
	}
	key, err := signer(c)
	if err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		if ready != nil {
			if err := ready(cl.Mesh().Value, key.ID(), &e); err != nil {
				return err
			}
		}
		return t.send(ctx, c, cl, key, e)
	})
}

// send writes an entry that key signs, and shows it.
func (t Commands) send(ctx context.Context, c *cli.Context, cl *client.Client, key identity.Key, e record.Entry) error {
	var at uint64
	err := client.Retry(ctx, func() (err error) {
		at, err = cl.AppendAs(ctx, key, e)
		return err
	})
	if err != nil {
		return err
	}
	return t.posted(ctx, c, cl, at)
}

// signer is whose entry a command writes: the user's, or with --node the node's, whose
// account has what it earned.
func signer(c *cli.Context) (identity.Key, error) {
	dir, err := localnode.Home(c)
	if err != nil {
		return identity.Key{}, err
	}
	if c.Bool("node") {
		return nodeSigner(c)
	}
	return identity.Open(localnode.KeyFile(dir))
}

// nodeSigner is the key of this home's node, which must have one.
func nodeSigner(c *cli.Context) (identity.Key, error) {
	dir, err := localnode.Home(c)
	if err != nil {
		return identity.Key{}, err
	}
	path := localnode.NodeKeyFile(dir)
	if _, err := os.Lstat(path); err != nil {
		return identity.Key{}, &term.Refusal{Status: 5, Text: "this home has no node yet: " + path, Next: "meshctl node run"}
	}
	return identity.Open(path)
}

// posted shows an entry as the log has it.
func (t Commands) posted(ctx context.Context, c *cli.Context, cl *client.Client, at uint64) error {
	for row, err := range cl.Query(ctx, wire.QueryRequest{From: at, Limit: 1}) {
		if err != nil {
			return err
		}
		v, err := viewRow(row)
		if err != nil {
			return err
		}
		return term.Show(t.Terminal, c, v, append([]term.Column[EntryView]{
			{Head: "entry", Cell: func(v EntryView) string { return fmt.Sprint(v.Index) }},
			{Head: "withdrawal", Cell: func(v EntryView) string {
				if v.Withdrawal == nil {
					return ""
				}
				return v.Withdrawal.String()
			}},
		}, entryColumns[1:]...))
	}
	return wire.Refuse(wire.Internal, fmt.Sprintf("entry %d is not in the log", at))
}

// idemOf is the key under which a command's entry counts once: the user's word, or none
// but this run.
func idemOf(c *cli.Context) (idem record.Ref) {
	if c.IsSet("once") {
		return sha256.Sum256([]byte(term.CommandName(c) + "\x00" + c.String("once")))
	}
	rand.Read(idem[:])
	return idem
}

// some renders an amount that most accounts do not have.
func some(a record.Amount) string {
	if a == 0 {
		return ""
	}
	return humanize.Credits(a) + " cr"
}

// money fills in what an entry that moves an account's own credits has; false where it is
// none.
func (v *EntryView) money(e record.Entry) bool {
	switch {
	case e.Transfer != nil:
		v.Amount, v.To, v.Earned = e.Transfer.Amount, &e.Transfer.To, e.Transfer.Earned
	case e.Withdraw != nil:
		name := e.Name(v.Author)
		v.Amount, v.Extern, v.Earned, v.Withdrawal = e.Withdraw.Amount, e.Withdraw.External, e.Withdraw.Earned, &name
	case e.Confirm != nil:
		v.Withdrawal, v.Paid, v.Extern = &e.Confirm.Withdrawal, &e.Confirm.Paid, e.Confirm.External
	case e.Stake != nil:
		v.Amount, v.Earned = e.Stake.Amount, e.Stake.Earned
	case e.Unstake != nil:
		v.Amount = e.Unstake.Amount
	case e.Vest != nil:
		v.To = &e.Vest.Of
	case e.Reward != nil:
		v.Amount, v.To, v.Extern = e.Reward.Amount, &e.Reward.To, e.Reward.External
	case e.TopUp != nil:
		v.Job, v.Amount = &e.TopUp.Job, e.TopUp.Amount
		if e.TopUp.Lease != (record.Ref{}) {
			v.Lease = &e.TopUp.Lease
		}
	default:
		return false
	}
	return true
}
