// Package nodeweb implements meshctl dashboard and the HTTP server of `node run --http`.
package nodeweb

import (
	"context"
	"errors"
	"os"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/dashboard"
	"idlemesh/cli/internal/httpflags"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/node"
)

// Flags returns the flags that Start reads.
func Flags() []cli.Flag {
	return httpflags.DashboardFlags("the dashboard, /healthz, /readyz and /metrics", "")
}

// CheckFlags refuses the settings of a server that the command line does not ask for.
func CheckFlags(c *cli.Context) error {
	return term.RequireFlag(c, "http-host http-cert public-metrics", "http")
}

// Start serves the dashboard, health checks and metrics until stop is called, if --http is set. It adds the metrics
// hooks to cfg, so call it before starting the node.
func Start(c *cli.Context, home string, cfg *node.Config) (stop func(), err error) {
	if c.String("http") == "" {
		return func() {}, nil
	}
	_, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return nil, err
	}
	metrics, log := prometheus.NewRegistry(), cfg.Log
	cfg.Network.Metrics, cfg.Ledger.Metrics, cfg.Workers.Metrics = metrics, metrics, metrics
	var opened atomic.Pointer[node.Node]
	cfg.Opened = opened.Store
	s, err := httpflags.Open(c, web.Config{
		Metrics: metrics, Log: log, Ready: func(context.Context) error { return ready(home, opened.Load()) },
	})
	if err != nil {
		return nil, err
	}
	refused := new(dashboard.Refusals)
	cfg.Network.Refused = refused.Add
	pages := dashboard.New(localnode.User{Home: home, Key: key}, dashboard.Config{
		Policy: c.String("policy"), Floor: c.String("floor"), Refused: refused, Commands: homeCommands{home},
	})
	link := "meshctl dashboard --link " + s.URL()
	// The link's token can spend credits, so it is printed to a terminal but never to a log file.
	if term.IsTerminal(c.App.ErrWriter) {
		link = s.OwnerURL("/")
	}
	log.Info("serving HTTP", "at", s.URL(), "pages", link)
	ctx, cancel := context.WithCancel(c.Context)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := pages.Run(ctx, s); err != nil {
			log.Error("HTTP server stopped", "why", err)
		}
	}()
	return func() { cancel(); <-done }, nil
}

// ready returns an error until this process has announced its node's address, and then while the node cannot work.
func ready(home string, n *node.Node) error {
	if _, base, err := localnode.OwnMesh(home); err == nil && n != nil {
		if h, found := localnode.FindHolder(base); found && h.PID == os.Getpid() {
			return n.Health()
		}
	}
	return errors.New("the node is not ready yet")
}
