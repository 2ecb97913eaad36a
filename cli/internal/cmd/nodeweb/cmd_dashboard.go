package nodeweb

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/dashboard"
	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/httpflags"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

// DashboardCommand returns `meshctl dashboard`.
func DashboardCommand(t term.Terminal) *cli.Command {
	return &cli.Command{
		Name: "dashboard", Usage: "Serve a web dashboard of your machine, jobs, ledger and mesh",
		Flags: append(httpflags.DashboardFlags("the dashboard", "127.0.0.1:7118"),
			&cli.StringFlag{
				Name:  "policy",
				Usage: "Policy `FILE` that the calendar edits (default: the running node's, or policy.yaml in the home)",
			},
			&cli.StringFlag{
				Name:  "link",
				Usage: "Print the login link for the dashboard that 'node run --http' serves at `URL`, then exit",
			}),
		Description: "meshctl dashboard\nmeshctl dashboard --link http://127.0.0.1:9100",
		Action:      term.NoOperands(func(c *cli.Context) error { return runDashboard(c, t) }),
	}
}

func runDashboard(c *cli.Context, t term.Terminal) error {
	home, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return err
	}
	if c.IsSet("link") {
		err := term.RefuseFlags(c, "http http-host http-cert public-metrics policy",
			"cannot be used with --link, which starts no server", "pass it to meshctl node run")
		if err != nil {
			return err
		}
		u, err := url.Parse(c.String("link"))
		if err != nil || u.Host == "" {
			return term.Usage("", "dashboard: --link: %q: expected a URL such as http://127.0.0.1:9100",
				c.String("link"))
		}
		u.Path, u.RawQuery = "/", "token="+web.Token(key)
		return printLink(c, t, u.String())
	}
	_, joined, err := localnode.JoinedMesh(home)
	if err != nil {
		return err
	}
	restore := t.OutliveLogReader()
	defer restore()
	s, err := httpflags.Open(c, web.Config{Log: slog.New(term.NewEventLog(t.Err))})
	if err != nil {
		return err
	}
	defer s.Close()
	cfg := dashboard.Config{Policy: c.String("policy"), Commands: homeCommands{home}}
	pages := dashboard.New(localnode.User{Home: home, Key: key}, cfg)
	serve := func(ctx context.Context, _ *client.Client) error {
		t.State("dashboard",
			"serving at the link below; keep it private, because it acts for your account · Ctrl-C stops")
		if err := printLink(c, t, s.OwnerURL("/")); err != nil {
			return err
		}
		handover.Report(ctx, "dashboard", cfg)
		return pages.Run(ctx, s)
	}
	// Start without connecting to the mesh, so that the owner can reclaim the machine even if no gateway is
	// reachable.
	if joined {
		return serve(c.Context, nil)
	}
	return localnode.Connect(c, t, serve)
}

func printLink(c *cli.Context, t term.Terminal, link string) error {
	done, err := t.Encode(c, map[string]string{"url": link})
	if !done {
		_, err = fmt.Fprintln(t.Out, link)
	}
	return err
}
