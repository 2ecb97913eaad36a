package marketcmd

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/alert"
	"idlemesh/cli/internal/term"
)

// AlertsCommand returns `meshctl alerts`.
func (t Commands) AlertsCommand() *cli.Command {
	return &cli.Command{Name: "alerts",
		Usage: "Send notifications about your nodes and jobs, as configured in alerts.yaml",
		Subcommands: []*cli.Command{
			{
				Name:  "watch",
				Usage: "Watch for events and send alerts until Ctrl-C; not needed while a node is running",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "once", Usage: "Send pending alerts and exit, for use from cron"},
				},
				Description: "meshctl alerts watch\nmeshctl alerts watch --once",
				Action:      term.NoOperands(t.watchAlerts),
			},
			{
				Name: "test", Usage: "Send a test alert to every channel",
				Description: "meshctl alerts test\nmeshctl alerts test -o json",
				Action:      term.NoOperands(t.testAlerts),
			},
			{
				Name: "list", Usage: "List recent alerts and any channels to which delivery is still pending",
				Description: "meshctl alerts list\nmeshctl alerts list -o json",
				Action:      term.NoOperands(t.listAlerts),
			},
		}}
}

func alertConfig(c *cli.Context) (home string, cfg alert.Config, err error) {
	if home, err = localnode.Home(c); err == nil {
		cfg, err = localnode.ReadAlertConfig(home)
	}
	return home, cfg, err
}

func (t Commands) watchAlerts(c *cli.Context) error {
	home, _, err := alertConfig(c)
	if err != nil {
		return err
	}
	if c.Bool("once") {
		return localnode.LookForAlerts(c.Context, home, &alert.Watcher{})
	}
	t.State("alerts", "sending as configured in "+localnode.AlertsFile(home)+", until Ctrl-C")
	restore := t.OutliveLogReader()
	defer restore()
	handover.Report(c.Context, "follow", home)
	localnode.WatchAlerts(c.Context, home, slog.New(term.NewEventLog(t.Err)))
	return nil
}

func (t Commands) testAlerts(c *cli.Context) error {
	home, cfg, err := alertConfig(c)
	if err != nil {
		return err
	}
	t.Hint("alerts", "sending to each channel")
	trials := cfg.Try(c.Context, time.Now())
	err = term.List(t.Terminal, c, trials, []term.Column[alert.Trial]{
		{Head: "channel", Cell: func(x alert.Trial) string { return x.Channel }},
		{Head: "result", Cell: func(x alert.Trial) string { return cmp.Or(term.Clean(x.Error), "sent") }},
	})
	if slices.ContainsFunc(trials, func(x alert.Trial) bool { return x.Error != "" }) {
		return &term.Refusal{
			Status: 1, Text: "alerts test: a channel failed to deliver the alert",
			Next: "edit " + localnode.AlertsFile(home),
		}
	}
	return err
}

func (t Commands) listAlerts(c *cli.Context) error {
	home, err := localnode.Home(c)
	if err != nil {
		return err
	}
	s, err := localnode.ReadAlerts(home)
	if err != nil {
		return err
	}
	return term.List(t.Terminal, c, append([]alert.Notice{}, s.Notices...), []term.Column[alert.Notice]{
		{Head: "type", Cell: func(n alert.Notice) string { return n.Kind }},
		{Head: "at", Cell: func(n alert.Notice) string { return n.At.Local().Format(time.DateTime) }},
		{Head: "pending", Cell: func(n alert.Notice) string { return cmp.Or(strings.Join(n.Waits, ","), "-") }},
		{Head: "text", Cell: func(n alert.Notice) string { return n.Text }},
	})
}
