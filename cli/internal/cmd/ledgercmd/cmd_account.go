package ledgercmd

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// AccountCommand returns `meshctl account`.
func (t Commands) AccountCommand() *cli.Command {
	return &cli.Command{Name: "account", Usage: "Manage balances, transfers and stakes",
		Subcommands: append([]*cli.Command{
			{
				Name: "show", Usage: "Show an account's balance (default: yours, with your node's earnings)",
				ArgsUsage:   "[ACCOUNT]",
				Description: "meshctl account show\nmeshctl account show -o json",
				Action:      term.WithOperands(0, 1, t.accountShow),
			},
			{
				Name: "name", Usage: "Set the public name of your account or node; \"\" removes it", ArgsUsage: "NAME",
				Flags: []cli.Flag{&cli.BoolFlag{Name: "node",
					Usage: "Name this machine's node instead of your account"}},
				Description: "meshctl account name vision-team\nmeshctl account name rack-3 --node",
				Action:      term.WithOperands(1, 1, t.name),
			},
			{
				Name: "buy", Usage: "Buy credits; prints a checkout link or the operator's instructions",
				ArgsUsage:   "CREDITS",
				Description: "meshctl account buy 20", Action: term.WithOperands(1, 1, t.buy),
			},
			{
				Name: "payout", Usage: "Print the link at which you say where withdrawals are paid to",
				Flags: []cli.Flag{
					nodeFlag,
					&cli.StringFlag{Name: "email", Usage: "Your email `ADDRESS`, which Stripe needs for a new account"},
					&cli.StringFlag{Name: "country", Usage: "Two-letter `CODE` of the country in which you are paid"},
				},
				Description: "meshctl account payout --email you@example.org --country DE", Action: term.NoOperands(t.payout),
			},
			{
				Name:      "deposit",
				Usage:     "Add credits to an account (requires the key of the mint, which issues credits)",
				ArgsUsage: "ACCOUNT CREDITS",
				Flags: append([]cli.Flag{
					&cli.StringFlag{
						Name:  "external",
						Usage: "Unique reference `REF` of the external payment, which prevents crediting it twice (required)",
					},
				}, ApprovalFlags()...),
				Description: "meshctl account deposit $(meshctl key show -o name) 10.00 --external invoice-17\n" +
					"meshctl account deposit ACCOUNT 50000 --external big-1 --approve",
				Action: term.WithOperands(2, 2, t.deposit),
			},
		}, append(t.moneyCommands(), t.ownCommands()...)...)}
}

type depositView struct {
	Account  record.NodeID `json:"account"`
	Amount   record.Amount `json:"amount_ucr"`
	External string        `json:"external"`
	Entry    uint64        `json:"entry"`
	Repeated bool          `json:"repeated"` // the ledger already had this deposit
}

func (t Commands) deposit(c *cli.Context, args []string) error {
	to, err := t.PartyID(c, args[0])
	if err != nil {
		return err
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
		e := record.Entry{
			Kind: record.TypeDeposit, Deposit: &record.Deposit{To: to, Amount: amount, External: external},
		}
		return t.Approved(c, e, mintOnly)
	}
	return t.asMint(c, func(ctx context.Context, cl *client.Client) error {
		before, err := cl.Head(ctx)
		if err != nil {
			return err
		}
		place, err := cl.Deposit(ctx, to, amount, external)
		if err != nil {
			return err
		}
		v := depositView{to, amount, external, place.Index, place.Index < before.Size}
		if v.Repeated {
			t.State("repeated", fmt.Sprintf("this deposit was already made in entry %d; no credits were added", v.Entry))
		}
		return term.Show(t.Terminal, c, v, []term.Column[depositView]{
			{Head: "account", Cell: func(v depositView) string { return v.Account.String() },
				Party: func(v depositView) record.NodeID { return v.Account }},
			{Head: "amount", Cell: func(v depositView) string { return humanize.Credits(v.Amount) + " cr" }},
			{Head: "external", Cell: func(v depositView) string { return v.External }},
			{Head: "entry", Cell: func(v depositView) string { return fmt.Sprint(v.Entry) }},
		})
	})
}

var (
	earnedFlag = &cli.BoolFlag{Name: "earned", Usage: "Use earned credits instead of the available balance"}
	nodeFlag   = &cli.BoolFlag{
		Name:  "node",
		Usage: "Use this machine's node account instead of your own; earnings go there unless the node has an owner",
	}
	onceFlag = &cli.StringFlag{Name: "once", Usage: "Idempotency `KEY`: repeating the command has no further effect"}
)

// moneyCommands returns the commands that move an account's own credits.
func (t Commands) moneyCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name: "transfer", Usage: "Transfer credits to another account, or move earnings to your available balance",
			ArgsUsage: "ACCOUNT CREDITS",
			Flags:     []cli.Flag{earnedFlag, nodeFlag, onceFlag},
			Description: "meshctl account transfer $(meshctl key show -o name) 2.5 --earned --node\n" +
				"meshctl account transfer ACCOUNT 10 --once invoice-17",
			Action: term.WithOperands(2, 2, t.transfer),
		},
		{
			Name: "top-up", Usage: "Raise a job's budget above its --max-total and resume its paused tasks",
			ArgsUsage: "JOB CREDITS",
			Flags:     []cli.Flag{onceFlag}, Description: "meshctl account top-up j-5wq2k7rn 2.50",
			Action: term.WithOperands(2, 2, t.topUp),
		},
		{
			Name:      "withdraw",
			Usage:     "Request a payout of your earnings, your node's, and then your balance",
			ArgsUsage: "CREDITS",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "external",
					Usage: "Reference `REF` for the operator; it is public, so give no bank details (default: your account ID)"},
				new(*onceFlag), // Parsing writes to a flag, and the dashboard runs this command concurrently.
			},
			Description: "meshctl account withdraw 10\nmeshctl account withdraw 10 --external customer-17",
			Action:      term.WithOperands(1, 1, t.withdraw),
		},
		{
			Name:      "confirm",
			Usage:     "Confirm or cancel a withdrawal (requires the key of the mint, which issues credits)",
			ArgsUsage: "WITHDRAWAL",
			Flags: []cli.Flag{
				&cli.StringFlag{
					Name:  "external",
					Usage: "Unique reference `REF` of the external payment",
				},
				&cli.BoolFlag{Name: "cancel", Usage: "Cancel the withdrawal and return the credits"},
				&cli.BoolFlag{Name: "force", Usage: "End a withdrawal that was approved for the exchange to pay"},
			},
			Description: "meshctl exchange withdrawals\n" +
				"meshctl account confirm WITHDRAWAL --external payment-4711\n" +
				"meshctl account confirm WITHDRAWAL --cancel",
			Action: term.WithOperands(1, 1, t.confirm),
		},
		{
			Name: "stake", Usage: "Add credits to your bond, a security deposit that can be slashed for misbehaviour",
			ArgsUsage:   "CREDITS",
			Flags:       []cli.Flag{earnedFlag, nodeFlag, onceFlag},
			Description: "meshctl account transfer NODE 25\nmeshctl account stake 25 --node",
			Action:      term.WithOperands(1, 1, t.stake),
		},
		{
			Name:        "unstake",
			Usage:       "Withdraw credits from your bond; 'account vest' releases them after the waiting period",
			ArgsUsage:   "CREDITS",
			Flags:       []cli.Flag{nodeFlag, onceFlag},
			Description: "meshctl account unstake 5 --node\nmeshctl account vest --node",
			Action:      term.WithOperands(1, 1, t.unstake),
		},
		{
			Name:        "vest",
			Usage:       "Make withheld earnings and unstaked credits available, once their waiting period has ended",
			ArgsUsage:   "[ACCOUNT]",
			Flags:       []cli.Flag{nodeFlag},
			Description: "meshctl account vest\nmeshctl account vest --node", Action: term.WithOperands(0, 1, t.vest),
		},
		{
			Name:      "reward",
			Usage:     "Pay a reward out of the fees that the mesh has collected (requires approval by a quorum of keepers)",
			ArgsUsage: "ACCOUNT CREDITS",
			Flags: append(ApprovalFlags(), &cli.StringFlag{
				Name:  "external",
				Usage: "Unique reference `REF` of the reward, which prevents paying it twice (required)",
			},
				&cli.BoolFlag{Name: "insurance", Usage: "Pay from the insurance fund instead of from the mesh's fees"}),
			Description: "meshctl account reward ACCOUNT 1 --external canary-3 --approve",
			Action:      term.WithOperands(2, 2, t.reward),
		},
	}
}

func (t Commands) transfer(c *cli.Context, args []string) error {
	to, err := t.PartyID(c, args[0])
	if err != nil {
		return err
	}
	amount, err := amountOf(c, args[1])
	if err != nil {
		return err
	}
	return t.post(c, record.Entry{
		Kind: record.TypeTransfer, Transfer: &record.Transfer{To: to, Amount: amount, Earned: c.Bool("earned")},
	})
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
	e := record.Entry{Kind: record.TypeTopUp, Idem: idempotencyKey(c)}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		info, err := jobspec.FindJob(ctx, cl, job)
		if err != nil {
			return err
		}
		e.Stream, e.TopUp = info.Job, &record.TopUp{Job: info.Job, Amount: amount}
		return t.send(ctx, c, cl, key, e)
	})
}

func (t Commands) stake(c *cli.Context, args []string) error {
	amount, err := amountOf(c, args[0])
	if err != nil {
		return err
	}
	return t.post(c, record.Entry{
		Kind: record.TypeStake, Stake: &record.Stake{Amount: amount, Earned: c.Bool("earned")},
	})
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
		if body.Of, err = t.PartyID(c, args[0]); err != nil {
			return err
		}
	}
	return t.postAs(c, record.Entry{Kind: record.TypeVest, Vest: &body},
		func(_ record.Mesh, by record.NodeID, _ *record.Entry) error {
			if body.Of == (record.NodeID{}) {
				body.Of = by
			}
			return nil
		})
}

func (t Commands) reward(c *cli.Context, args []string) error {
	to, err := t.PartyID(c, args[0])
	if err != nil {
		return err
	}
	amount, err := amountOf(c, args[1])
	if err != nil {
		return err
	}
	external, err := externalOf(c)
	if err != nil {
		return err
	}
	e := record.Entry{
		Kind: record.TypeReward, Reward: &record.Reward{
			To: to, Amount: amount, Insurance: c.Bool("insurance"), External: external,
		},
	}
	return t.Approved(c, e, nil)
}

func amountOf(c *cli.Context, s string) (record.Amount, error) {
	name := term.CommandName(c)
	a, err := record.ParseAmount(s)
	if err == nil && a == 0 {
		err = fmt.Errorf("the amount must be greater than 0")
	}
	if err != nil {
		return 0, term.Usage(name+" --help", "%s%v", term.Prefix(name), err)
	}
	return a, nil
}

func externalOf(c *cli.Context) (string, error) {
	name, s := term.CommandName(c), c.String("external")
	if s == "" || len(s) > 128 {
		return "", term.Usage(name+" --help", "%s--external REF is required and must be at most 128 bytes",
			term.Prefix(name))
	}
	return s, nil
}

// mintOnly returns an error if the signer is not the mint. The ledger would also reject the entry, but with a less
// helpful message.
func mintOnly(m record.Mesh, by record.NodeID, _ *record.Entry) error {
	if mint := m.Mint.ID(); mint != by {
		return &wire.Error{Code: wire.Denied, Next: "meshctl key show",
			Text: fmt.Sprintf("this command requires the mint's key (%s), but your key is %s",
				mint.Short(), by.Short())}
	}
	return nil
}

// post signs and appends an entry, then prints it.
func (t Commands) post(c *cli.Context, e record.Entry) error { return t.postAs(c, e, nil) }

// A readyFunc checks or completes an entry just before it is signed. The "by" parameter identifies the signer.
type readyFunc = func(m record.Mesh, by record.NodeID, e *record.Entry) error

// postAs is like the post method, but first runs the ready callback, if there is one.
func (t Commands) postAs(c *cli.Context, e record.Entry, ready readyFunc) error {
	if e.Idem == (record.Ref{}) {
		e.Idem = idempotencyKey(c)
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

// send signs e with key, appends it to the ledger and prints it.
func (t Commands) send(ctx context.Context, c *cli.Context, cl *client.Client, key identity.Key, e record.Entry) error {
	handover.Report(ctx, "entry", key.ID(), e)
	var at uint64
	err := client.Retry(ctx, func() (err error) {
		at, err = cl.AppendAs(ctx, key, e)
		return err
	})
	if err != nil {
		return err
	}
	return t.printEntry(ctx, c, cl, at)
}

// signer returns the key that signs a command's entry: the user's or, with --node, the node's.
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

// nodeSigner returns the node's key. It fails if the key does not exist yet.
func nodeSigner(c *cli.Context) (identity.Key, error) {
	dir, err := localnode.Home(c)
	if err != nil {
		return identity.Key{}, err
	}
	path := localnode.NodeKeyFile(dir)
	if _, err := os.Lstat(path); err != nil {
		return identity.Key{}, &term.Refusal{Status: 5, Text: "no node key found at " + path, Next: "meshctl node run"}
	}
	return identity.Open(path)
}

// printEntry reads the entry at an index back from the ledger and prints it.
func (t Commands) printEntry(ctx context.Context, c *cli.Context, cl *client.Client, at uint64) error {
	for row, err := range cl.Query(ctx, wire.QueryRequest{From: at, Limit: 1}) {
		if err != nil {
			return err
		}
		v, err := ledgerview.ViewRow(row)
		if err != nil {
			return err
		}
		return term.Show(t.Terminal, c, v, append([]term.Column[ledgerview.EntryView]{
			{Head: "entry", Cell: func(v ledgerview.EntryView) string { return fmt.Sprint(v.Index) }},
			{Head: "withdrawal", Cell: func(v ledgerview.EntryView) string {
				if v.Withdrawal == nil {
					return ""
				}
				return v.Withdrawal.String()
			}},
		}, entryColumns[1:]...))
	}
	return wire.Refuse(wire.Internal, fmt.Sprintf("entry %d is not in the ledger", at))
}

// idempotencyKey returns the entry's idempotency key. It is derived from --once if that is set, and random otherwise.
func idempotencyKey(c *cli.Context) (idem record.Ref) {
	if c.IsSet("once") {
		return sha256.Sum256([]byte(term.CommandName(c) + "\x00" + c.String("once")))
	}
	rand.Read(idem[:])
	return idem
}

// creditsIfAny formats an amount, or returns "" if it is zero.
func creditsIfAny(a record.Amount) string {
	if a == 0 {
		return ""
	}
	return humanize.Credits(a) + " cr"
}
