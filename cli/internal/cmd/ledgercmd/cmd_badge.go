package ledgercmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/humanize"
)

// WithBadges adds the commands badge and vouch to `meshctl market`.
func (t Commands) WithBadges(market *cli.Command) *cli.Command {
	market.Subcommands = append(market.Subcommands, &cli.Command{
		Name: "badge", ArgsUsage: "[NODE]",
		Usage:       "Recompute providers' badges from the ledger, and show what is missing",
		Flags:       append(dirFlags(), heightFlag()),
		Description: "meshctl market badge\nmeshctl market badge k7q2 --dir mirror -o json",
		Action:      term.WithOperands(0, 1, t.badge),
	}, &cli.Command{
		Name: "vouch", ArgsUsage: "NODE BADGE",
		Usage: "Let a node count as holding a badge, if a quorum of keepers approves",
		Flags: append(ApprovalFlags(),
			&cli.StringFlag{Name: "until",
				Usage: "End the endorsement when the UTC day `DATE` begins, within 90 days (required)"},
			&cli.StringFlag{Name: "reason", Usage: "Public `TEXT` that says why (required)"}),
		Description: "meshctl market vouch NODE silver --until 2027-03-01 --reason 'our own rack' --approve\n" +
			"meshctl market vouch NODE none --until 2027-03-01 --reason 'sold' --approve",
		Action: term.WithOperands(2, 2, t.vouch),
	})
	return market
}

func (t Commands) vouch(c *cli.Context, args []string) error {
	const help = "meshctl market vouch --help"
	node, err := t.NodeID(c, args[0])
	if err != nil {
		return err
	}
	b, err := record.ParseBadge(args[1])
	if err != nil {
		return term.Usage(help, "market vouch: %v", err)
	}
	until, err := humanize.ParseDate(c.String("until"))
	if err != nil {
		return term.Usage(help, "market vouch: --until: %v", err)
	}
	reason := c.String("reason")
	if reason == "" || len(reason) > 128 {
		return term.Usage(help, "market vouch: --reason TEXT is required and must be at most 128 bytes")
	}
	return t.Approved(c, record.Entry{Kind: record.TypeEndorsement,
		Endorsement: &record.Endorsement{Node: node, Badge: b, Until: record.At(until), Reason: reason}}, nil)
}

// A badgeView is a node's standing with the part of the ledger that it was computed from.
type badgeView struct {
	badge.Standing
	Entries uint64     `json:"entries"`
	Time    term.Stamp `json:"time"`
}

func (t Commands) badge(c *cli.Context, args []string) error {
	size, err := height(c)
	if err != nil {
		return err
	}
	return t.readLog(c, func(ctx context.Context, src ledgerview.Source) error {
		if err := checkHeight(ctx, src, size); err != nil {
			return err
		}
		book, err := t.readBadges(ctx, src, size)
		if err != nil {
			return err
		}
		entries, now := book.Head()
		view := func(id record.NodeID) badgeView { return badgeView{book.Standing(id, now), entries, term.Stamp(now)} }
		if len(args) == 1 {
			prefix, err := members.Expand(ctx, src.(members.Directory), args[0], members.Node, book.Providers())
			if err != nil {
				return err
			}
			id, err := providerNamed(book, prefix)
			if err != nil {
				return err
			}
			return t.showBadge(c, view(id))
		}
		rows := []badgeView{}
		for _, id := range book.Providers() {
			rows = append(rows, view(id))
		}
		return term.List(t.Terminal, c, rows, badgeColumns())
	})
}

// readBadges replays the log. A local copy was verified when it was written, but a keeper is not trusted, so the
// signatures of its entries are verified.
func (t Commands) readBadges(ctx context.Context, src ledgerview.Source, size uint64) (*badge.Book, error) {
	if local, ok := src.(*localLedger); ok {
		book := badge.New(src.Mesh().Value)
		return book, local.ledger.Scan(ctx, size, func(index uint64, leaf record.Leaf) error {
			s, err := record.Skim(leaf.Entry)
			if err != nil {
				return term.Unverified(fmt.Sprint("entry ", index), err)
			}
			book.Add(index, leaf.Time, s)
			return nil
		})
	}
	return ledgerview.Badges(ctx, src, size)
}

// providerNamed resolves a full node ID, or a prefix of one that the ledger knows as a provider.
func providerNamed(book *badge.Book, name string) (record.NodeID, error) {
	id, err := record.ParseNodeID(name)
	if err == nil {
		return id, nil
	}
	found := 0
	for _, p := range book.Providers() {
		if name != "" && strings.HasPrefix(p.String(), name) {
			id, found = p, found+1
		}
	}
	if found != 1 {
		return id, &term.Refusal{Status: 5, Next: "meshctl market badge",
			Text: fmt.Sprintf("market badge: %d providers in the ledger start with %q; give the full ID", found, name)}
	}
	return id, nil
}

func badgeColumns() []term.Column[badgeView] {
	return []term.Column[badgeView]{
		term.PartyColumn("node", func(v badgeView) record.NodeID { return v.Node }),
		{Head: "badge", Cell: func(v badgeView) string {
			if v.Badge > v.Earned {
				return v.Badge.String() + " (vouched)"
			}
			return v.Badge.String()
		}},
		{Head: "reliability", Cell: func(v badgeView) string { return term.Reliability(v.Reliability) }},
		{Head: "tasks", Cell: func(v badgeView) string { return fmt.Sprint(v.Tasks) }},
		{Head: "tenants", Cell: func(v badgeView) string { return fmt.Sprint(v.Tenants) }},
		{Head: "checks", Cell: func(v badgeView) string { return fmt.Sprint(v.Checks) }},
		{Head: "findings", Cell: func(v badgeView) string { return fmt.Sprint(v.Findings) }},
		{Head: "uptime", Cell: func(v badgeView) string { return fmt.Sprint(v.UptimeHours, " h") }},
	}
}

func (t Commands) showBadge(c *cli.Context, v badgeView) error {
	if !term.ForPeople(c) {
		return term.Show(t.Terminal, c, v, badgeColumns())
	}
	var out strings.Builder
	line := func(label, format string, args ...any) {
		fmt.Fprintf(&out, "%-12s %s\n", label, fmt.Sprintf(format, args...))
	}
	for _, col := range badgeColumns() {
		line(col.Head, "%s", col.Cell(v))
	}
	if x := v.Vouched; x != nil {
		line("vouched", "%v until %v: %q", x.Badge, term.Stamp(x.Until), x.Reason)
	}
	for _, x := range v.Tests {
		line(x.Claim.String(), "%v: %s", x.Status, describeTest(x.ClaimTest))
	}
	for _, gap := range v.Missing {
		line("for "+(v.Earned+1).String(), "%s", gap.Text)
	}
	line("as of", "%d entries, %v", v.Entries, v.Time)
	_, err := fmt.Fprint(t.Out, out.String())
	return err
}

func describeTest(x record.ClaimTest) string {
	switch {
	case x.Claim == record.ClaimRegion:
		return fmt.Sprintf("%q", x.Region)
	case x.Claim == record.ClaimUnique && x.Status == record.Refuted:
		return fmt.Sprintf("another key sells device %d", x.Device)
	case x.Claim == record.ClaimUnique:
		return fmt.Sprintf("device %d", x.Device)
	case x.Shown == 0:
		return fmt.Sprintf("device %d gave a wrong answer", x.Device)
	case x.Claim == record.ClaimMemory:
		return fmt.Sprintf("device %d claimed %s and showed %s", x.Device, humanize.Size(x.Claimed),
			humanize.Size(x.Shown))
	}
	return fmt.Sprintf("device %d claimed %d and showed %d ‰ of the reference GPU", x.Device, x.Claimed, x.Shown)
}
