// Package ledgercmd is the commands that read and write the ledger: meshctl ledger, account and key.
package ledgercmd

import (
	"context"
	"fmt"
	"iter"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/jobspec"
	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// Commands makes the commands, which print to its terminal.
type Commands struct{ term.Terminal }

func (t Commands) LedgerCommand() *cli.Command {
	return &cli.Command{Name: "ledger", Usage: "the public log of jobs and money", Subcommands: append([]*cli.Command{
		{
			Name: "query", Usage: "list entries", Flags: queryFlags(),
			Description: "meshctl ledger query --limit 20 --reverse\nmeshctl ledger query --job j-5wq2k7rn -o json\nmeshctl ledger query --type settle --since 24h\nmeshctl ledger query --account $(meshctl key show -o name) --follow",
			Action:      term.NoOperands(t.ledgerQuery),
		},
		{
			Name: "tail", Usage: "show the newest entries",
			Flags: append(dirFlags(),
				&cli.StringFlag{Name: "lines", Aliases: []string{"n"}, Usage: "show the last `N`", Value: "10"},
				&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "and each that comes, until Ctrl-C"}),
			Description: "meshctl ledger tail\nmeshctl ledger tail -n 50 -o wide\nmeshctl ledger tail --follow -o json",
			Action:      term.NoOperands(t.ledgerTail),
		},
		{
			Name: "balance", Usage: "show what an account has, or yours", ArgsUsage: "[ACCOUNT]",
			Flags:       append(dirFlags(), heightFlag()),
			Description: "meshctl ledger balance\nmeshctl ledger balance --at 1000\nmeshctl ledger balance $(meshctl key show -o name) -o json",
			Action:      term.WithOperands(0, 1, t.balance),
		},
		{
			Name: "statement", Usage: "show what happened to an account in a period, for its books", ArgsUsage: "[ACCOUNT]",
			Flags: append(periodFlags(), &cli.StringFlag{Name: "as", Usage: "print it as `FORMAT`: csv, ledger (also for hledger) or beancount"}),
			Description: "meshctl ledger statement --month 2026-12\nmeshctl ledger statement --since 720h --as csv\n" +
				"meshctl ledger statement --as ledger | ledger -f - balance",
			Action: t.ledgerStatement,
		},
		{
			Name: "report", Usage: "sum up accounts by month, as a tax office asks", ArgsUsage: "[ACCOUNT…]",
			Flags:       append(periodFlags(), &cli.StringFlag{Name: "as", Usage: "print it as `FORMAT`: csv"}),
			Description: "meshctl ledger report\nmeshctl ledger report --since 2026-01-01T00:00:00Z --until 2027-01-01T00:00:00Z --as csv",
			Action:      t.ledgerReport,
		},
		{
			Name: "trace", Usage: "follow a payout back to its job, and check each step", ArgsUsage: "PAYOUT", Flags: dirFlags(),
			Description: "meshctl ledger trace 42\nmeshctl ledger trace 42 -o json",
			Action:      term.WithOperands(1, 1, t.ledgerTrace),
		},
		t.verifyCommand(),
		{
			Name: "prove", Usage: "print a proof that an entry is in the log (C2SP tlog-proof)", ArgsUsage: "INDEX",
			Flags: append(dirFlags(), &cli.StringFlag{Name: "out", Usage: "write it to `FILE`"},
				&cli.UintFlag{Name: "witnesses", Usage: "wait until `N` of the mesh's witnesses have cosigned the tree head"},
				&cli.BoolFlag{Name: "cose", Usage: "as a COSE Receipt (RFC 9942), signed by one keeper"}),
			Description: "meshctl ledger prove 42 --out proof.tlog\nmeshctl ledger prove 42 --cose --out receipt.cose\nmeshctl ledger prove 42 | meshctl ledger verify -",
			Action:      term.WithOperands(1, 1, t.ledgerProve),
		},
		{
			Name: "tile", Usage: "print a part of the log as C2SP tlog-tiles have it", ArgsUsage: "PATH", Flags: dirFlags(),
			Description: "meshctl ledger tile checkpoint\nmeshctl ledger tile tile/0/000.p/4\nmeshctl ledger tile tile/entries/000.p/4 --dir copy",
			Action:      term.WithOperands(1, 1, t.ledgerTile),
		},
		t.mirrorCommand(),
		t.accuseCommand(),
	}, append(t.backupCommands(), t.disputeCommands()...)...)}
}

// A filter is one flag of ledger query.
type filter struct {
	name, usage string
	set         func(*wire.QueryRequest, string) error
}

var filters = [...]filter{
	{"account", "that move the balance of `ACCOUNT`", func(q *wire.QueryRequest, s string) error { return q.Account.UnmarshalText([]byte(s)) }},
	{"author", "signed by `NODE`", func(q *wire.QueryRequest, s string) error { return q.Author.UnmarshalText([]byte(s)) }},
	{"node", "about leases of provider `NODE`, and what it has measured", func(q *wire.QueryRequest, s string) error { return q.Node.UnmarshalText([]byte(s)) }},
	{"lease", "about lease `REF`", func(q *wire.QueryRequest, s string) error { return q.Lease.UnmarshalText([]byte(s)) }},
	{"hash", "whose signed bytes have hash `REF`", func(q *wire.QueryRequest, s string) error { return q.Hash.UnmarshalText([]byte(s)) }},
	{"type", "of `TYPE`, such as deposit, job, lease, settle, cancel, transfer or withdraw", func(q *wire.QueryRequest, s string) (err error) {
		q.Kind, err = record.ParseEntryType(s)
		return err
	}},
	{"since", "from `TIME` on: RFC 3339, or a span before now such as 24h", func(q *wire.QueryRequest, s string) (err error) {
		q.Since, err = parseWhen(s)
		return err
	}},
	{"until", "before `TIME`", func(q *wire.QueryRequest, s string) (err error) {
		q.Until, err = parseWhen(s)
		return err
	}},
	{"from", "from index `N` on", func(q *wire.QueryRequest, s string) (err error) {
		q.From, err = parseIndex(s)
		return err
	}},
	{"limit", "at most `N`", func(q *wire.QueryRequest, s string) (err error) {
		q.Limit, err = jobspec.Count(s)
		return err
	}},
}

func queryFlags() []cli.Flag {
	flags := append(dirFlags(),
		&cli.StringFlag{Name: "job", Usage: "about job `JOB`"},
		&cli.BoolFlag{Name: "reverse", Usage: "the newest first"},
		&cli.BoolFlag{Name: "follow", Usage: "and those that come, until Ctrl-C; JSON is then one value a line"},
		heightFlag())
	for _, f := range filters {
		flag := &cli.StringFlag{Name: f.name, Usage: f.usage}
		if f.name == "type" {
			flag.Aliases = []string{"kind"}
		}
		flags = append(flags, flag)
	}
	return flags
}

func parseWhen(s string) (record.Millis, error) {
	if at, err := time.Parse(time.RFC3339, s); err == nil {
		return record.At(at), nil
	}
	d, err := jobspec.ParseTime(s)
	if err != nil {
		return 0, fmt.Errorf("%q is not a time: want one like 2026-12-01T08:00:00Z, or a span before now like 24h", s)
	}
	return record.At(time.Now().Add(-d)), nil
}

func parseIndex(s string) (uint64, error) {
	n, err := strconv.ParseUint(s, 10, 63)
	if err != nil {
		return 0, fmt.Errorf("%q is not an index: want a whole number", s)
	}
	return n, nil
}

func (t Commands) ledgerQuery(c *cli.Context) error {
	q, prefix, err := readQuery(c)
	if err != nil {
		return err
	}
	return t.readLog(c, func(ctx context.Context, src logSource) error {
		if prefix != "" {
			if q.Job, err = refOf(ctx, src, prefix); err != nil {
				return err
			}
		}
		if q.Size > 0 {
			if err := reach(ctx, src, q.Size); err != nil {
				return err
			}
		}
		if q.Follow {
			return t.printRows(c, src.Query(ctx, q), true)
		}
		return t.printRows(c, pages(ctx, src, q), false)
	})
}

// readQuery reads the flags of ledger query, and the beginning of a job's name.
func readQuery(c *cli.Context) (q wire.QueryRequest, job string, err error) {
	q.Reverse, q.Follow = c.Bool("reverse"), c.Bool("follow")
	for _, f := range filters {
		if c.IsSet(f.name) {
			if err := f.set(&q, c.String(f.name)); err != nil {
				return q, "", term.Usage("meshctl ledger query --help", "ledger query: --%s: %v", f.name, err)
			}
		}
	}
	if q.Size, err = height(c); err != nil {
		return q, "", err
	}
	if q.Follow && (q.Reverse || q.Size > 0 || q.Limit > 0 || q.Until > 0) {
		return q, "", term.Usage("meshctl ledger query --help", "ledger query: --follow does not end, so it goes with none of --reverse, --at, --limit and --until")
	}
	if c.IsSet("job") {
		job, err = jobspec.JobPrefix(c.String("job"))
	}
	return q, job, err
}

// printRows prints entries as they come; live, each at once.
func (t Commands) printRows(c *cli.Context, rows iter.Seq2[wire.Row, error], live bool) error {
	l := term.NewListing(t.Terminal, c, entryColumns[:], live)
	for r, err := range rows {
		if err != nil {
			return err
		}
		v, err := viewRow(r)
		if err != nil {
			return err
		}
		if err := l.Add(v); err != nil {
			return err
		}
	}
	return l.Close()
}

func (t Commands) ledgerTail(c *cli.Context) error {
	n, err := jobspec.Count(c.String("lines"))
	if err != nil {
		return term.Usage("", "ledger tail: --lines: %v", err)
	}
	return t.readLog(c, func(ctx context.Context, src logSource) error {
		head, err := src.Head(ctx)
		if err != nil {
			return err
		}
		q := wire.QueryRequest{From: head.Size - min(uint64(n), head.Size), Size: head.Size}
		if q.Follow = c.Bool("follow"); q.Follow {
			return t.printRows(c, src.Query(ctx, q), true)
		}
		if q.From == q.Size {
			return t.printRows(c, func(func(wire.Row, error) bool) {}, false)
		}
		return t.printRows(c, pages(ctx, src, q), false)
	})
}

// refOf is a job's reference. A whole one need not be of the caller's: the log is
// public.
func refOf(ctx context.Context, src logSource, prefix string) (record.Ref, error) {
	if r, err := record.ParseRef(prefix); err == nil {
		return r, nil
	}
	cl, ok := src.(*client.Client)
	if !ok {
		return jobspec.FindJobIn(pages(ctx, src, wire.QueryRequest{Kind: record.TypeJob}), prefix)
	}
	info, err := jobspec.FindJob(ctx, cl, prefix)
	return info.Job, err
}

func (t Commands) balance(c *cli.Context, args []string) (err error) {
	var of record.NodeID
	if len(args) == 1 {
		if of, err = record.ParseNodeID(args[0]); err != nil {
			return term.Usage("meshctl key show", "ledger balance: %v", err)
		}
	}
	at, err := height(c)
	if err != nil {
		return err
	}
	if len(args) == 0 {
		if of, err = ownAccount(c); err != nil {
			return err
		}
	}
	return t.readLog(c, func(ctx context.Context, src logSource) error {
		if err := reach(ctx, src, at); err != nil {
			return err
		}
		b, err := src.BalanceAt(ctx, of, at)
		if err != nil {
			return err
		}
		return term.Show(t.Terminal, c, b, []term.Column[wire.BalanceReply]{
			{Head: "account", Cell: func(v wire.BalanceReply) string { return v.Account.String() }},
			{Head: "free", Cell: func(v wire.BalanceReply) string { return humanize.Credits(v.Free) + " cr" }},
			{Head: "earned", Cell: func(v wire.BalanceReply) string { return humanize.Credits(v.Earned) + " cr" }},
			{Head: "held back", Cell: func(v wire.BalanceReply) string { return humanize.Credits(v.Held) + " cr" }},
			{Head: "bond", Cell: func(v wire.BalanceReply) string { return some(v.Staked) }},
			{Head: "on its way out", Cell: func(v wire.BalanceReply) string { return some(v.Pending) }},
		})
	})
}
