// Package ledgercmd implements meshctl ledger, account and key.
//
// These commands read, verify and append to the ledger.
package ledgercmd

import (
	"context"
	"iter"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// Commands builds this package's commands, which print to the embedded terminal.
type Commands struct{ term.Terminal }

// LedgerCommand returns `meshctl ledger`.
func (t Commands) LedgerCommand() *cli.Command {
	return &cli.Command{Name: "ledger", Usage: "Query and verify the public ledger of jobs and payments",
		Subcommands: append([]*cli.Command{
			{
				Name: "query", Usage: "List ledger entries", Flags: queryFlags(),
				Description: "meshctl ledger query --limit 20 --reverse\n" +
					"meshctl ledger query --job j-5wq2k7rn -o json\n" +
					"meshctl ledger query --job j-5wq2k7rn --type attestation\n" +
					"meshctl ledger query --type settle --since 24h   # the payouts for tasks\n" +
					"meshctl ledger query --account $(meshctl key show -o name) --follow",
				Action: term.NoOperands(t.ledgerQuery),
			},
			{
				Name: "tail", Usage: "Show the newest entries",
				Flags: append(dirFlags(),
					&cli.StringFlag{
						Name:    "lines",
						Aliases: []string{"n"},
						Usage:   "Show the last `N` entries",
						Value:   "10",
					},
					&cli.BoolFlag{
						Name:    "follow",
						Aliases: []string{"f"},
						Usage:   "Keep printing new entries until Ctrl-C",
					}),
				Description: "meshctl ledger tail\nmeshctl ledger tail -n 50 -o wide\nmeshctl ledger tail --follow -o json",
				Action:      term.NoOperands(t.ledgerTail),
			},
			{
				Name: "balance", Usage: "Show an account's balance (default: yours)", ArgsUsage: "[ACCOUNT]",
				Flags: append(dirFlags(), heightFlag()),
				Description: "meshctl ledger balance\n" +
					"meshctl ledger balance --at 1000\n" +
					"meshctl ledger balance $(meshctl key show -o name) -o json",
				Action: term.WithOperands(0, 1, t.balance),
			},
			{
				Name: "statement", Usage: "Show an account's transactions for a period", ArgsUsage: "[ACCOUNT]",
				Flags: append(periodFlags(), &cli.StringFlag{
					Name:  "as",
					Usage: "Export as `FORMAT`: csv, ledger (also for hledger) or beancount",
				}),
				Description: "meshctl ledger statement --month 2026-12\n" +
					"meshctl ledger statement --since 720h --as csv\n" +
					"meshctl ledger statement --as ledger | ledger -f - balance",
				Action: t.ledgerStatement,
			},
			{
				Name: "report", Usage: "Summarise accounts by month, or in a team who has used whose devices",
				ArgsUsage: "[ACCOUNT…]",
				Flags: append(periodFlags(), &cli.StringFlag{Name: "as", Usage: "Export as `FORMAT`: csv"},
					&cli.BoolFlag{Name: "all",
						Usage: "Summarise every account; the table does so if yours has no entries"}),
				Description: "meshctl ledger report\n" +
					"meshctl ledger report --since 2026-01-01 --until 2027-01-01 --as csv",
				Action: t.ledgerReport,
			},
			{
				Name: "trace", Usage: "Trace a payout, or each payout of a job, back to the job and verify each step",
				ArgsUsage: "PAYOUT|JOB", Flags: dirFlags(),
				Description: "meshctl ledger trace 42\nmeshctl ledger trace j-5wq2k7rn\nmeshctl ledger trace 42 -o json",
				Action:      term.WithOperands(1, 1, t.ledgerTrace),
			},
			t.verifyCommand(),
			{
				Name: "prove", Usage: "Print an inclusion proof for an entry (C2SP tlog-proof)", ArgsUsage: "INDEX",
				Flags: append(dirFlags(), &cli.StringFlag{Name: "out", Usage: "Write the proof to `FILE`"},
					&cli.UintFlag{Name: "witnesses", Usage: "Wait until `N` witnesses have cosigned the tree head"},
					&cli.BoolFlag{Name: "cose", Usage: "Produce a COSE Receipt (RFC 9942), signed by one keeper"}),
				Description: "meshctl ledger prove 42 --out proof.tlog\n" +
					"meshctl ledger prove 42 --cose --out receipt.cose\n" +
					"meshctl ledger prove 42 | meshctl ledger verify -",
				Action: term.WithOperands(1, 1, t.ledgerProve),
			},
			{
				Name: "tile", Usage: "Print a tile of the ledger in the C2SP tlog-tiles format",
				ArgsUsage: "PATH", Flags: dirFlags(),
				Description: "meshctl ledger tile checkpoint\n" +
					"meshctl ledger tile tile/0/000.p/4\n" +
					"meshctl ledger tile tile/entries/000.p/4 --dir copy",
				Action: term.WithOperands(1, 1, t.ledgerTile),
			},
			t.mirrorCommand(),
			t.accuseCommand(),
		}, append(t.backupCommands(), t.disputeCommands()...)...)}
}

func queryFlags() []cli.Flag {
	flags := append(dirFlags(),
		&cli.StringFlag{Name: "job", Usage: "Only entries about `JOB`"},
		&cli.BoolFlag{Name: "reverse", Usage: "List the newest first"},
		&cli.BoolFlag{
			Name:  "follow",
			Usage: "Keep printing new entries until Ctrl-C; with -o json, print one JSON value per line",
		},
		heightFlag())
	for _, f := range ledgerview.Filters {
		flag := &cli.StringFlag{Name: f.Name, Usage: f.Usage}
		if f.Name == "type" {
			flag.Aliases = []string{"kind"}
		}
		flags = append(flags, flag)
	}
	return flags
}

func (t Commands) ledgerQuery(c *cli.Context) error {
	q, prefix, err := t.readQuery(c)
	if err != nil {
		return err
	}
	return t.readLog(c, func(ctx context.Context, src ledgerview.Source) error {
		if prefix != "" {
			if q.Job, err = resolveJob(ctx, src, prefix); err != nil {
				return err
			}
		}
		if q.Size > 0 {
			if err := checkHeight(ctx, src, q.Size); err != nil {
				return err
			}
		}
		t.noteType(c, q.Kind)
		if q.Follow && ledgerview.AsksForAttestationsOfLeases(q) {
			return term.Usage("leave out --follow, or follow a provider with --node",
				"ledger query: a job's attestations precede its leases, so they cannot be followed")
		}
		if q.Follow {
			handover.Report(ctx, "follow", q)
			return t.printRows(ctx, c, src, src.Query(ctx, q), true)
		}
		return t.printMatches(ctx, c, src, q)
	})
}

// printMatches prints the entries that match q. If a table stays empty, it says which filters are the cause.
func (t Commands) printMatches(ctx context.Context, c *cli.Context, src ledgerview.Source, q wire.QueryRequest) error {
	isEmpty := true
	rows := func(yield func(wire.Row, error) bool) {
		for row, err := range ledgerview.Matches(ctx, src, q) {
			isEmpty = false
			if !yield(row, err) {
				return
			}
		}
	}
	if err := t.printRows(ctx, c, src, rows, false); err != nil || !isEmpty || !term.ForPeople(c) {
		return err
	}
	if why := ledgerview.WhyEmpty(ctx, src, q, func(name string) string { return typedFlag(c, name) }); why != "" {
		t.State("empty", why)
	}
	return nil
}

// noteType explains a type that is often mistaken for settle, and gives the same query for settle entries.
func (t Commands) noteType(c *cli.Context, kind record.EntryType) {
	note := ledgerview.TypeNote(kind)
	if note == "" || !term.ForPeople(c) && kind != record.TypePayout {
		return
	}
	command := "meshctl ledger query --type settle"
	for _, f := range c.Command.Flags {
		if f, ok := f.(*cli.StringFlag); ok && f.Name != "type" && c.IsSet(f.Name) {
			command += " " + typedFlag(c, f.Name)
		}
	}
	t.State("note", note)
	t.State("see", command)
}

func typedFlag(c *cli.Context, name string) string {
	return "--" + name + " " + term.ShellWord(c.String(name))
}

// readQuery parses the flags of `ledger query`. It returns the ID prefix of --job separately, because resolving it
// needs the ledger.
func (t Commands) readQuery(c *cli.Context) (q wire.QueryRequest, job string, err error) {
	q.Reverse, q.Follow = c.Bool("reverse"), c.Bool("follow")
	for _, f := range ledgerview.Filters {
		if !c.IsSet(f.Name) {
			continue
		}
		value := c.String(f.Name)
		if f.NamesParty() && (ledgerview.CheckID(value) == nil || members.IsName(value)) {
			id, err := t.findParty(c, value, members.Kind(f.Name == "node"))
			if err != nil {
				return q, "", err
			}
			value = id.String()
		}
		if err := f.Set(&q, value); err != nil {
			return q, "", term.Usage("meshctl ledger query --help", "ledger query: --%s: %v", f.Name, err)
		}
	}
	if q.Size, err = height(c); err != nil {
		return q, "", err
	}
	if q.Follow && (q.Reverse || q.Size > 0 || q.Limit > 0 || q.Until > 0) {
		return q, "", term.Usage("meshctl ledger query --help",
			"ledger query: --follow cannot be used with --reverse, --at, --limit or --until")
	}
	if c.IsSet("job") {
		job, err = jobspec.JobPrefix(c.String("job"))
	}
	return q, job, err
}

// printRows prints entries. If the live parameter is true, each entry is flushed as soon as it arrives.
func (t Commands) printRows(
	ctx context.Context, c *cli.Context, src ledgerview.Source, rows iter.Seq2[wire.Row, error], live bool,
) error {
	viewer := ledgerview.NewViewer(src)
	l := term.NewListing(t.Terminal, c, entryColumnsOf(src), live)
	for r, err := range rows {
		if err != nil {
			return err
		}
		v, err := viewer.View(ctx, r)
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
	return t.readLog(c, func(ctx context.Context, src ledgerview.Source) error {
		head, err := src.Head(ctx)
		if err != nil {
			return err
		}
		q := wire.QueryRequest{From: head.Size - min(uint64(n), head.Size), Size: head.Size}
		if q.Follow = c.Bool("follow"); q.Follow {
			handover.Report(ctx, "follow", q)
			return t.printRows(ctx, c, src, src.Query(ctx, q), true)
		}
		if q.From == q.Size {
			return t.printRows(ctx, c, src, func(func(wire.Row, error) bool) {}, false)
		}
		return t.printRows(ctx, c, src, ledgerview.Pages(ctx, src, q), false)
	})
}

// resolveJob expands a job ID prefix into a reference. It may name any tenant's job, because the ledger is public.
func resolveJob(ctx context.Context, src ledgerview.Source, prefix string) (record.Ref, error) {
	if r, err := record.ParseRef(prefix); err == nil {
		return r, nil
	}
	if cl, ok := src.(*client.Client); ok { // A gateway finds the user's own jobs without reading the ledger.
		if info, err := jobspec.FindJob(ctx, cl, prefix); err == nil {
			return info.Job, nil
		}
	}
	return jobspec.FindJobIn(ledgerview.Pages(ctx, src, wire.QueryRequest{Kind: record.TypeJob}), prefix)
}

func (t Commands) balance(c *cli.Context, args []string) (err error) {
	var of record.NodeID
	if len(args) == 1 {
		if of, err = t.PartyID(c, args[0]); err != nil {
			return err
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
	return t.readLog(c, func(ctx context.Context, src ledgerview.Source) error {
		if err := checkHeight(ctx, src, at); err != nil {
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
			{Head: "bond", Cell: func(v wire.BalanceReply) string { return creditsIfAny(v.Staked) }},
			{Head: "pending", Cell: func(v wire.BalanceReply) string { return creditsIfAny(v.Pending) }},
		})
	})
}
