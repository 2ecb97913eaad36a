package ledgercmd

import (
	"context"
	"encoding/csv"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/books"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func periodFlags() []cli.Flag {
	return append(dirFlags(),
		&cli.StringFlag{Name: "month", Usage: "Cover `MONTH`, such as 2026-12 (UTC)"},
		&cli.StringFlag{Name: "since", Usage: "Start at `TIME`: a date or time in UTC, or a duration ago such as 24h"},
		&cli.StringFlag{Name: "until", Usage: "End before `TIME`"})
}

// period returns the time range selected by --month, --since and --until. The default is all time.
func period(c *cli.Context) (since, until record.Millis, err error) {
	name := term.Prefix(term.CommandName(c))
	until = record.At(time.Now()) + 1
	if c.IsSet("month") {
		if c.IsSet("since") || c.IsSet("until") {
			return 0, 0, term.Usage("", "%s--month cannot be used with --since or --until", name)
		}
		since, until, err = ledgerview.ParseMonth(c.String("month"))
		if err != nil {
			return 0, 0, term.Usage("", "%s--month: %v", name, err)
		}
		return since, until, nil
	}
	for _, f := range []struct {
		name string
		to   *record.Millis
	}{{"since", &since}, {"until", &until}} {
		if c.IsSet(f.name) {
			if *f.to, err = ledgerview.ParseTimeOrAge(c.String(f.name)); err != nil {
				return 0, 0, term.Usage("", "%s--%s: %v", name, f.name, err)
			}
		}
	}
	if since >= until {
		return 0, 0, term.Usage("", "%sthe period ends before it begins", name)
	}
	return since, until, nil
}

// ownAccount returns the account of the user's key.
func ownAccount(c *cli.Context) (record.NodeID, error) {
	_, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return record.NodeID{}, err
	}
	return key.ID(), nil
}

// The accounts function parses the command's arguments as account IDs, up to the given maximum number. Without
// arguments, it returns the user's own account.
func (t Commands) accounts(c *cli.Context, most int) ([]record.NodeID, error) {
	args, err := term.Operands(c, 0, most)
	if err != nil {
		return nil, err
	}
	if len(args) == 0 {
		own, err := ownAccount(c)
		return []record.NodeID{own}, err
	}
	out := make([]record.NodeID, len(args))
	for i, a := range args {
		if out[i], err = t.PartyID(c, a); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func (t Commands) ledgerStatement(c *cli.Context) error {
	party, err := t.accounts(c, 1)
	if err != nil {
		return err
	}
	since, until, err := period(c)
	if err != nil {
		return err
	}
	if err := term.RefuseEncoding(c, "as"); err != nil {
		return err
	}
	as := c.String("as")
	if as != "" && !slices.Contains([]string{"csv", "ledger", "beancount"}, as) {
		return term.Usage("", "ledger statement: --as: unknown format %q: use csv, ledger or beancount", as)
	}
	return t.readLog(c, func(ctx context.Context, src ledgerview.Source) error {
		s, err := ledgerview.StatementOf(ctx, src, party[0], since, until)
		if err != nil {
			return err
		}
		switch as {
		case "csv":
			return s.WriteCSV(t.Out)
		case "ledger":
			return s.WriteLedger(t.Out)
		case "beancount":
			return s.WriteBeancount(t.Out)
		}
		return t.showStatement(c, s)
	})
}

type statementView struct {
	Account record.NodeID `json:"account"`
	Since   term.Stamp    `json:"since"`
	Until   term.Stamp    `json:"until"`
	Opening []postingView `json:"opening"`
	Lines   []lineView    `json:"lines"`
	Closing []postingView `json:"closing"`
}

type lineView struct {
	Entry    uint64        `json:"entry"`
	Time     term.Stamp    `json:"time"`
	Kind     string        `json:"kind"`
	Job      *record.Ref   `json:"job,omitempty"`
	Postings []postingView `json:"postings"`
}

type postingView struct {
	Account books.Name `json:"account"`
	Amount  int64      `json:"amount_ucr"`
}

func viewPostings(ps []books.Posting) []postingView {
	out := make([]postingView, len(ps))
	for i, p := range ps {
		out[i] = postingView(p)
	}
	return out
}

func (t Commands) showStatement(c *cli.Context, s *books.Statement) error {
	v := statementView{
		s.Party, term.Stamp(s.Since), term.Stamp(s.Until), viewPostings(s.Opening), []lineView{},
		viewPostings(s.Closing),
	}
	rows := statementRows("opening", s.Opening)
	for _, l := range s.Lines {
		line := lineView{Entry: l.Index, Time: term.Stamp(l.Time), Kind: l.Kind, Postings: viewPostings(l.Postings)}
		if l.Job != (record.Ref{}) {
			line.Job = &l.Job
		}
		v.Lines = append(v.Lines, line)
		for _, p := range l.Postings {
			rows = append(rows, statementRow{line, p})
		}
	}
	if done, err := t.Encode(c, v); done {
		return err
	}
	return term.List(t.Terminal, c, append(rows, statementRows("closing", s.Closing)...), statementColumns[:])
}

type statementRow struct {
	line    lineView
	posting books.Posting
}

func statementRows(kind string, ps []books.Posting) (out []statementRow) {
	for _, p := range ps {
		out = append(out, statementRow{lineView{Kind: kind}, p})
	}
	return out
}

var statementColumns = [...]term.Column[statementRow]{
	{Head: "entry", Cell: func(r statementRow) string {
		if r.line.Time == 0 {
			return ""
		}
		return fmt.Sprint(r.line.Entry)
	}},
	{Head: "time", Cell: func(r statementRow) string { return r.line.Time.String() }},
	{Head: "kind", Cell: func(r statementRow) string { return r.line.Kind }},
	{Head: "job", Cell: func(r statementRow) string {
		if r.line.Job == nil {
			return ""
		}
		return r.line.Job.JobID()
	}},
	{Head: "account", Cell: func(r statementRow) string { return string(r.posting.Account) }},
	{Head: "amount", Cell: func(r statementRow) string { return books.Credits(r.posting.Amount) }},
}

func (t Commands) ledgerReport(c *cli.Context) error {
	parties, err := t.accounts(c, maxReported)
	if err != nil {
		return err
	}
	since, until, err := period(c)
	if err != nil {
		return err
	}
	if err := term.RefuseEncoding(c, "as"); err != nil {
		return err
	}
	if c.Args().Present() {
		if err := term.RefuseFlags(c, "all", "cannot be used with a list of accounts", "leave one of them out"); err != nil {
			return err
		}
	}
	if as := c.String("as"); as != "" && as != "csv" {
		return term.Usage("", "ledger report: --as: unknown format %q: use csv", as)
	}
	return t.readLog(c, func(ctx context.Context, src ledgerview.Source) error {
		if src.Mesh().Value.Params.Team {
			return t.reportUsage(ctx, c, src, parties, since, until)
		}
		own, err := src.BalanceAt(ctx, parties[0], 0)
		if err == nil && (c.Bool("all") || !c.Args().Present() && len(own.Accounts) == 0 && term.ForPeople(c)) {
			t.Hint("report", "listing every account of the mesh")
			parties, err = allAccounts(ctx, src)
		}
		if err != nil {
			return err
		}
		rows := []sumView{}
		for _, p := range parties {
			s, err := ledgerview.StatementOf(ctx, src, p, since, until)
			if err != nil {
				return err
			}
			for _, m := range books.Months(s.Party, s.Opening, s.Lines) {
				rows = append(rows, sumView(m))
			}
		}
		slices.SortStableFunc(rows, func(a, b sumView) int { return strings.Compare(a.Month, b.Month) })
		if c.String("as") == "csv" {
			return t.reportCSV(rows)
		}
		return term.List(t.Terminal, c, rows, usedColumns(rows))
	})
}

// maxReported is the most accounts in one report.
const maxReported = 1000

// allAccounts returns the accounts that have received credits or have sold work, in order of appearance.
func allAccounts(ctx context.Context, src ledgerview.Source) (all []record.NodeID, _ error) {
	seen := map[record.NodeID]bool{}
	for row, err := range ledgerview.Pages(ctx, src, wire.QueryRequest{}) {
		if err != nil {
			return nil, err
		}
		v, err := ledgerview.ViewRow(row)
		if err != nil {
			return nil, err
		}
		for _, id := range []*record.NodeID{&v.Author, v.To, v.Node, v.Of} {
			if id == nil || seen[*id] {
				continue
			}
			b, err := src.BalanceAt(ctx, *id, 0)
			if err != nil {
				return nil, err
			}
			seen[*id] = true
			if len(b.Accounts) > 0 && !slices.Contains(all, b.Account) {
				all = append(all, b.Account)
			}
		}
		if len(all) > maxReported {
			return nil, term.Usage("meshctl ledger report ACCOUNT…", "ledger report: the mesh has more than %d accounts",
				maxReported)
		}
	}
	return all, nil
}

type sumView struct {
	Month     string        `json:"month"`
	Party     record.NodeID `json:"account"`
	Opening   int64         `json:"opening_ucr"`
	Deposited int64         `json:"deposited_ucr"`
	Withdrawn int64         `json:"withdrawn_ucr"`
	Earned    int64         `json:"earned_ucr"`
	Spent     int64         `json:"spent_ucr"`
	Fees      int64         `json:"fees_ucr"`
	Other     int64         `json:"other_ucr"`
	Closing   int64         `json:"closing_ucr"`
}

var reportColumns = [...]term.Column[sumView]{
	{Head: "month", Cell: func(v sumView) string { return v.Month }},
	term.PartyColumn("account", func(v sumView) record.NodeID { return v.Party }),
	{Head: "opening", Cell: func(v sumView) string { return books.Credits(v.Opening) }},
	{Head: "deposited", Cell: func(v sumView) string { return books.Credits(v.Deposited) }},
	{Head: "withdrawn", Cell: func(v sumView) string { return books.Credits(v.Withdrawn) }},
	{Head: "earned", Cell: func(v sumView) string { return books.Credits(v.Earned) }},
	{Head: "spent", Cell: func(v sumView) string { return books.Credits(v.Spent) }},
	{Head: "fees", Cell: func(v sumView) string { return books.Credits(v.Fees) }},
	{Head: "other", Cell: func(v sumView) string { return books.Credits(v.Other) }},
	{Head: "closing", Cell: func(v sumView) string { return books.Credits(v.Closing) }},
}

// usedColumns leaves the amounts that are zero in every row to -o wide, so that a report of several accounts fits.
func usedColumns(rows []sumView) []term.Column[sumView] {
	cols := reportColumns
	for i, col := range cols[:len(cols)-1] {
		used := func(r sumView) bool { return col.Cell(r) != books.Credits(0) }
		cols[i].Wide = len(rows) > 1 && !slices.ContainsFunc(rows, used)
	}
	return cols[:]
}

func (t Commands) reportCSV(rows []sumView) error {
	w := csv.NewWriter(t.Out)
	var head []string
	for _, col := range reportColumns {
		head = append(head, col.Head)
	}
	w.Write(head)
	for _, r := range rows {
		line := []string{r.Month, r.Party.String()}
		for _, col := range reportColumns[2:] {
			line = append(line, col.Cell(r))
		}
		w.Write(line)
	}
	w.Flush()
	return w.Error()
}
